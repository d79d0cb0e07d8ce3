//! A provider and a webhook that run here, over plain HTTP.

mod expressions;

use http_body_util::BodyExt as _;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use super::*;
use crate::authentication::webhook;
use crate::authorization::webhook as authorizer;
use crate::authorization::{Attributes, Authorizer, Decision, Mode};
use crate::outbound::{Identity as Shown, ReviewVersion};
use crate::reviews;
use crate::service_account_tokens::SigningKey;

const RSA: &[u8] = include_bytes!("../../service_account_tokens/testdata/rsa.pem");

/// Answers every request by its path and body. An answer that is a path is a redirect.
async fn serve(
    seams: &Seams,
    tasks: &Tasks,
    answer: impl Fn(&str, &Doc) -> String + Send + Sync + 'static,
) -> String {
    let mut listener = seams.net.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (answer, ended) = (Arc::new(answer), tasks.token());
    tasks.spawn("server", async move {
        while let Some(Ok((stream, _))) = ended.run_until_cancelled(listener.accept()).await {
            let answer = answer.clone();
            let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
                let answer = answer.clone();
                async move {
                    let path = request.uri().path().to_string();
                    let body = request.into_body().collect().await?.to_bytes();
                    let body = api::codec::json::parse(body.to_vec()).unwrap_or_default();
                    let text = answer(&path, &body);
                    let mut response = http::Response::builder();
                    if text.starts_with('/') {
                        response = response.status(302).header("location", &text);
                    }
                    let body = http_body_util::Full::new(bytes::Bytes::from(text));
                    Ok::<_, hyper::Error>(response.body(body).unwrap())
                }
            });
            let builder = hyper::server::conn::http1::Builder::new();
            let _ = builder
                .serve_connection(TokioIo::new(stream), service)
                .await;
        }
    });
    format!("http://{address}")
}

fn client(seams: &Seams) -> Client {
    Client::new(&Shown::default(), Duration::from_secs(5), seams).unwrap()
}

fn config(issuer: &str) -> Config {
    Config {
        issuer: issuer.to_string(),
        discovery_url: None,
        ca: String::new(),
        audiences: vec!["k8s".to_string()],
        algorithms: vec!["RS256".to_string()],
        username: Claim {
            claim: "email".to_string(),
            prefix: "oidc:".to_string(),
        },
        groups: Some(Claim {
            claim: "roles".to_string(),
            prefix: "g:".to_string(),
        }),
        uid: None,
        required: vec![("hd".to_string(), "acme".to_string())],
        expressions: Expressions::default(),
    }
}

#[tokio::test]
async fn claims_become_users() {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let key = SigningKey::from_pem(RSA).unwrap();
    let mut jwks = Doc::new();
    let list = jwks.set(jwks.top(), "keys", api::doc::New::List);
    key.public().write_jwk(&mut jwks, list);
    let jwks = jwks.to_string();
    let at = Arc::new(std::sync::Mutex::new(String::new()));
    let own = at.clone();
    let url = serve(&seams, &tasks, move |path, _| match path {
        "/keys" => jwks.clone(),
        _ => {
            let own = own.lock().unwrap();
            format!(r#"{{"issuer":"{own}","jwks_uri":"{own}/keys"}}"#)
        }
    })
    .await;
    url.clone_into(&mut at.lock().unwrap());
    let provider = Provider::new(config(&url), client(&seams), &seams);
    let providers = Providers(vec![provider.clone()]);
    let good = format!(
        r#"{{"iss":"{url}","aud":"k8s","exp":9999999999,"email":"a@b","email_verified":true,"roles":["x","y"],"hd":"acme","jti":"7"}}"#
    );
    let token = key.sign(&Doc::literal(&good)).unwrap();
    let check = async |token: &str| providers.check(token, &[]).await;
    assert_eq!(
        check(&token).await.unwrap_err(),
        "oidc: authenticator not initialized"
    );
    provider.refresh().await.unwrap();
    let user = check(&token).await.unwrap().unwrap().user;
    assert_eq!(
        (user.name.as_str(), user.groups),
        ("oidc:a@b", vec!["g:x".to_string(), "g:y".to_string()])
    );
    assert_eq!(user.extra[CREDENTIAL_ID], ["JTI=7"]);
    let now = seconds(seams.clock.wall()).to_string();
    for (from, to, want) in [
        (
            "9999999999",
            now.as_str(),
            "oidc: verify token: oidc: token is expired",
        ),
        (
            "k8s",
            "other",
            r#"oidc: verify token: oidc: expected audience in ["k8s"] got ["other"]"#,
        ),
        ("true", "false", "oidc: email not verified"),
        (
            r#""jti""#,
            r#""exp":1,"jti""#,
            "oidc: verify token: oidc: token is expired",
        ),
        (
            r#""jti""#,
            r#""nbf":"9999999998","jti""#,
            "oidc: verify token: oidc: current time before the nbf (not before) time",
        ),
        (
            r#""jti""#,
            r#""nbf":[],"jti""#,
            "oidc: verify token: oidc: failed to unmarshal claims: nbf is not a number",
        ),
        (
            r#""aud":"k8s""#,
            r#""aud":{"a":"k8s"}"#,
            r#"oidc: verify token: oidc: expected audience in ["k8s"] got []"#,
        ),
        (
            r#"["x","y"]"#,
            r#"{"a":"x"}"#,
            r#"oidc: parse groups claim "roles": it is not a string or a list of strings"#,
        ),
        (
            "acme",
            "evil",
            "oidc: required claim hd value does not match. Got = evil, want = acme",
        ),
        (
            r#""hd":"acme","#,
            "",
            "oidc: required claim hd not present in ID token",
        ),
        (
            "\"email\":",
            "\"mail\":",
            r#"oidc: parse username claims "email": claim not present"#,
        ),
    ] {
        let token = key
            .sign(&Doc::literal(&good.replacen(from, to, 1)))
            .unwrap();
        assert_eq!(check(&token).await.unwrap_err(), want);
    }
    let stranger = SigningKey::from_pem(include_bytes!(
        "../../service_account_tokens/testdata/p256.pem"
    ))
    .unwrap();
    let token = stranger.sign(&Doc::literal(&good)).unwrap();
    assert!(
        check(&token)
            .await
            .unwrap_err()
            .contains("unsupported algorithm")
    );
    let token = key
        .sign(&Doc::literal(&good.replace(&url, "https://other")))
        .unwrap();
    assert_eq!(check(&token).await, Ok(None));
    tasks.shutdown().await;
}

#[tokio::test]
async fn webhooks_are_asked() {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let url = serve(&seams, &tasks, |path, body| {
        let spec = body.root().get("spec").unwrap();
        match (path, spec.text(&["token"])) {
            ("/authn", "good") => r#"{"status":{"authenticated":true,"user":{"username":"eve","groups":["g"],"extra":{"k":["v"]}}}}"#.to_string(),
            ("/authn", "odd") => r#"{"status":{"error":"expired"}}"#.to_string(),
            ("/authn", _) => r#"{"status":{}}"#.to_string(),
            _ => match spec.text(&["resourceAttributes", "verb"]) {
                "get" => r#"{"status":{"allowed":true,"reason":"fine"}}"#.to_string(),
                "delete" => r#"{"status":{"allowed":false,"denied":true,"reason":"never"}}"#.to_string(),
                _ => format!(r#"{{"status":{{"reason":{:?}}}}}"#, spec.to_string()),
            },
        }
    })
    .await;
    let ours = ["api".to_string()];
    let tokens = webhook::webhook(
        client(&seams),
        &format!("{url}/authn"),
        ReviewVersion::V1,
        &ours,
        webhook::TTL,
        &seams,
    );
    let found = tokens.check("good", &ours).await.unwrap().unwrap();
    assert_eq!(
        (found.user.name.as_str(), found.user.groups, found.audiences),
        ("eve", vec!["g".to_string()], ours.to_vec())
    );
    assert_eq!(tokens.check("odd", &ours).await.unwrap_err(), "expired");
    assert_eq!(tokens.check("bad", &ours).await, Ok(None));
    assert_eq!(tokens.check("good", &["other".to_string()]).await, Ok(None));

    let config = authorizer::Config {
        url: format!("{url}/authz"),
        version: ReviewVersion::V1,
        authorized_ttl: Duration::from_secs(60),
        unauthorized_ttl: Duration::from_secs(60),
        ..authorizer::Config::default()
    };
    let elsewhere = Arc::new(authorizer::Webhook::new(client(&seams), config, &seams));
    let user = User::new("x", &["g"]);
    let get = Attributes::resource(&user, "get", "", "pods");
    assert_eq!(
        elsewhere.authorize(&get).await,
        Decision::Allow("fine".into())
    );
    let delete = Attributes {
        verb: "delete",
        ..get.clone()
    };
    assert_eq!(
        elsewhere.authorize(&delete).await,
        Decision::Deny("never".into())
    );
    let list = Attributes {
        verb: "list",
        namespace: "a",
        ..get.clone()
    };
    assert_eq!(
        elsewhere.authorize(&list).await,
        Decision::NoOpinion(r#"{"resourceAttributes":{"namespace":"a","verb":"list","version":"*","resource":"pods"},"user":"x","groups":["g"]}"#.into())
    );
    tasks.shutdown().await;
    // What is known is known without it.
    assert_eq!(
        elsewhere.authorize(&get).await,
        Decision::Allow("fine".into())
    );
    // Of the rest nobody knows, which is no refusal.
    let unknown = Attributes {
        verb: "watch",
        ..get.clone()
    };
    let alone = Authorizer::new(vec![Mode::Webhook(elsewhere.clone())]);
    let refusal = alone.require(&unknown).await.unwrap_err();
    assert_eq!(refusal.code, 500, "{refusal}");
    let review = r#"{"spec":{"user":"x","resourceAttributes":{"verb":"watch","resource":"pods"}}}"#;
    let review = reviews::subject_access(&alone, Doc::literal(review)).await;
    let review = review.unwrap();
    let error = review.root().text(&["status", "evaluationError"]);
    assert!(!error.is_empty(), "{review}");
    // Who comes after it is asked all the same.
    let both = Authorizer::new(vec![Mode::Webhook(elsewhere), Mode::AlwaysAllow]);
    both.require(&unknown).await.unwrap();
}

#[tokio::test]
async fn webhooks_get_v1beta1_reviews_on_request() {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let echo = |_: &str, body: &Doc| {
        let body = body.to_string();
        format!(r#"{{"status":{{"reason":{body:?},"error":{body:?}}}}}"#)
    };
    let url = serve(&seams, &tasks, echo).await;
    let (version, ttl) = (ReviewVersion::V1Beta1, webhook::TTL);
    let tokens = webhook::webhook(client(&seams), &url, version, &[], ttl, &seams);
    let sent = tokens.check("t", &[]).await.unwrap_err();
    assert!(
        sent.contains(r#""authentication.k8s.io/v1beta1""#),
        "{sent}"
    );
    let config = authorizer::Config {
        url,
        version,
        authorized_ttl: ttl,
        unauthorized_ttl: ttl,
        ..authorizer::Config::default()
    };
    let user = User::new("x", &["g"]);
    let webhook = authorizer::Webhook::new(client(&seams), config, &seams);
    let decision = webhook
        .authorize(&Attributes::resource(&user, "get", "", "pods"))
        .await;
    let Decision::NoOpinion(sent) = decision else {
        panic!("{decision:?}");
    };
    assert!(sent.contains(r#""authorization.k8s.io/v1beta1""#), "{sent}");
    assert!(sent.contains(r#""group":["g"]"#), "{sent}");
    tasks.shutdown().await;
}

#[tokio::test]
async fn redirects_are_followed_up_to_a_limit() {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let url = serve(&seams, &tasks, |path, _| match path {
        "/old" => "/new".into(),
        "/loop" => "/loop".into(),
        _ => r#"{"keys":[]}"#.into(),
    })
    .await;
    let keys = client(&seams).get(&format!("{url}/old")).await;
    assert_eq!(keys.unwrap().to_string(), r#"{"keys":[]}"#);
    let error = client(&seams)
        .get(&format!("{url}/loop"))
        .await
        .unwrap_err();
    assert!(error.ends_with("stopped after 10 redirects"), "{error}");
    tasks.shutdown().await;
}

#[test]
fn es512_tokens_are_verified() {
    use base64::Engine as _;
    use p521::ecdsa::signature::Signer as _;

    let mut secret = [7; 66];
    secret[0] = 0;
    let key = p521::ecdsa::SigningKey::from_slice(&secret).unwrap();
    let point = key.verifying_key().to_sec1_point(false);
    let [x, y] = [1..67, 67..133].map(|part| {
        base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(&point.as_bytes()[part])
    });
    let jwks = format!(r#"{{"keys":[{{"kty":"EC","crv":"P-521","x":"{x}","y":"{y}"}}]}}"#);
    let keys = KeySet::from_jwks(&Doc::literal(&jwks));
    let is_valid = |algorithm: &str, suffix: &[u8]| {
        let header = Doc::literal(&format!(r#"{{"alg":"{algorithm}"}}"#));
        let text = crate::authentication::jwt::compact(&header, &Doc::new(), |message| {
            let signature: p521::ecdsa::Signature = key.sign(&[message, suffix].concat());
            Some(signature.to_bytes().to_vec())
        });
        Token::parse(&text.unwrap())
            .unwrap()
            .is_signed_by(&keys.all()[0])
    };
    assert!(is_valid("ES512", b""));
    assert!(!is_valid("ES512", b"x") && !is_valid("ES384", b""));
}

#[test]
fn each_algorithm_verifies_only_its_own_signatures() {
    use rustls::SignatureScheme as Scheme;
    use rustls_pki_types::PrivateKeyDer;
    use rustls_pki_types::pem::PemObject as _;

    use crate::authentication::jwt::{ALGORITHMS, PublicKey, compact};

    let assert_only = |own: &str, pem: &[u8], sign: &dyn Fn(&[u8]) -> Vec<u8>| {
        let key = &PublicKey::from_pem(pem).unwrap()[0];
        let is_valid = |algorithm: &str, suffix: &[u8]| {
            let header = Doc::literal(&format!(r#"{{"alg":"{algorithm}"}}"#));
            let text = compact(&header, &Doc::new(), |message| {
                Some(sign(&[message, suffix].concat()))
            });
            Token::parse(&text.unwrap()).unwrap().is_signed_by(key)
        };
        for algorithm in ALGORITHMS.into_iter().chain(["HS256", "EdDSA"]) {
            assert_eq!(
                is_valid(algorithm, b""),
                algorithm == own,
                "{own} as {algorithm}"
            );
        }
        assert!(!is_valid(own, b"x"), "{own}");
    };

    let pem = include_bytes!("../../service_account_tokens/testdata/rsa.pem");
    let rsa = PrivateKeyDer::from_pem_slice(pem).unwrap();
    let rsa = rustls::crypto::ring::sign::any_supported_type(&rsa).unwrap();
    for (own, scheme) in [
        ("RS256", Scheme::RSA_PKCS1_SHA256),
        ("RS384", Scheme::RSA_PKCS1_SHA384),
        ("RS512", Scheme::RSA_PKCS1_SHA512),
        ("PS256", Scheme::RSA_PSS_SHA256),
        ("PS384", Scheme::RSA_PSS_SHA384),
        ("PS512", Scheme::RSA_PSS_SHA512),
    ] {
        let signer = rsa.choose_scheme(&[scheme]).unwrap();
        assert_only(own, pem, &|message| signer.sign(message).unwrap());
    }

    let random = ring::rand::SystemRandom::new();
    for (own, curve, fixed) in [
        (
            "ES256",
            &rcgen::PKCS_ECDSA_P256_SHA256,
            &ring::signature::ECDSA_P256_SHA256_FIXED_SIGNING,
        ),
        (
            "ES384",
            &rcgen::PKCS_ECDSA_P384_SHA384,
            &ring::signature::ECDSA_P384_SHA384_FIXED_SIGNING,
        ),
    ] {
        let key = rcgen::KeyPair::generate_for(curve).unwrap();
        let pair = ring::signature::EcdsaKeyPair::from_pkcs8(fixed, key.serialized_der(), &random)
            .unwrap();
        assert_only(own, key.serialize_pem().as_bytes(), &|message| {
            pair.sign(&random, message).unwrap().as_ref().to_vec()
        });
    }
}
