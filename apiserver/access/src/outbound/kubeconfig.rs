//! A webhook's client from a kubeconfig: that of its current context.

use std::path::Path;
use std::time::Duration;

use api::kubeconfig::{Connection, Kubeconfig, Source};
use seams::Seams;

use super::{Client, Identity, Servers};

/// A client for the server that a file names, and the server's URL.
///
/// # Errors
///
/// If the file, or one that it names, cannot be read or makes no sense, or it has `exec` or `proxy-url`.
pub fn client(path: &Path, patience: Duration, seams: &Seams) -> Result<(Client, String), String> {
    let file = Kubeconfig::load(&[path.to_path_buf()], |path| seams.disk.read(path));
    let connection = file.map_err(|error| error.to_string())?.connection(None);
    let connection = connection.map_err(|error| error.to_string());
    let client = connection.and_then(|connection| connect(connection, patience, seams));
    client.map_err(|why| format!("{}: {why}", path.display()))
}

/// Reads a file with authorities, credentials or a policy. An empty one, as from a failed copy, would silently select the
/// machine's authorities, no credentials or no policy.
///
/// # Errors
///
/// If it cannot be read, or has only white space.
pub fn read_nonempty(path: &Path, disk: &dyn seams::Disk) -> std::io::Result<Vec<u8>> {
    let bytes = disk.read_text(path)?.into_bytes();
    if bytes.trim_ascii().is_empty() {
        return Err(std::io::Error::other("the file is empty"));
    }
    Ok(bytes)
}

fn connect(
    connection: Connection,
    patience: Duration,
    seams: &Seams,
) -> Result<(Client, String), String> {
    if connection.exec.is_some() {
        return Err(
            "exec is not supported for webhooks; use tokenFile or a client certificate".into(),
        );
    }
    if connection.proxy_url.is_some() {
        return Err("proxy-url is not supported for webhooks".into());
    }
    let read = |source: Option<&Source>| match source {
        None => Ok(Vec::new()),
        Some(Source::Bytes(bytes)) => Ok(bytes.clone()),
        Some(Source::File(path)) => {
            let bytes = read_nonempty(path, &*seams.disk);
            bytes.map_err(|error| format!("{}: {error}", path.display()))
        }
    };
    let pair = connection.certificate.as_ref();
    let (chain, key) = (
        read(pair.map(|pair| &pair.0))?,
        read(pair.map(|pair| &pair.1))?,
    );
    let token = read(connection.token.as_ref())?;
    let token = String::from_utf8_lossy(&token);
    let identity = Identity {
        ca: &read(connection.ca.as_ref())?,
        certificate: pair.map(|_| (&chain[..], &key[..])),
        token: connection.token.as_ref().map(|_| token.trim()),
        server_name: connection.server_name.as_deref(),
    };
    let servers = match connection.is_insecure {
        true => Servers::Any,
        false => Servers::Verified,
    };
    let mut client = Client::to(servers, &identity, patience, seams)?;
    client.headers = connection.headers;
    if let Some(Source::File(path)) = connection.token {
        client.token_file = Some((seams.disk.clone(), path));
    }
    Ok((client, connection.server))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_used_or_rejected_by_name() {
        let (dir, seams) = (tempfile::tempdir().unwrap(), Seams::real());
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            seams.disk.write_atomic(&path, text.as_bytes()).unwrap();
            path
        };
        let load = |cluster: &str, user: &str| {
            let text = format!(
                "current-context: b\ncontexts: [{{name: b, context: {{cluster: b, user: b}}}}]\n\
                 clusters: [{{name: a}}, {{name: b, cluster: {{server: 'https://b/audit', {cluster}}}}}]\n\
                 users: [{{name: b, user: {{{user}}}}}]"
            );
            client(&write("config", &text), Duration::from_secs(1), &seams)
        };
        write("token", "one\n");
        let (client, url) = load("tls-server-name: z", "tokenFile: token, as: jane").unwrap();
        assert_eq!(
            (&*url, client.server_name.as_deref()),
            ("https://b/audit", Some("z"))
        );
        assert_eq!(client.headers, [("Impersonate-User".into(), "jane".into())]);
        assert_eq!(client.token().unwrap(), "one");
        write("token", "two");
        assert_eq!(client.token().unwrap(), "two");
        let exec = "exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: a}";
        for (cluster, user, reason) in [
            ("proxy-url: 'http://p'", "", "proxy-url"),
            ("", exec, "exec"),
            ("certificate-authority: token", "", "no PEM certificate"),
        ] {
            let error = load(cluster, user).err().unwrap();
            assert!(error.contains(reason), "{error}");
        }
    }
}
