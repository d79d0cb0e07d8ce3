//! The file of `backup-s3-credentials-file`: one profile as in `~/.aws/credentials`, or variables as in `server.env`.
//!
//! Errors never quote the file.

use std::collections::BTreeMap;

const KEY_ID: &str = "aws_access_key_id";
const SECRET_KEY: &str = "aws_secret_access_key";
const TOKEN: &str = "aws_session_token";
const PROXY_USER: &str = "proxy_user";
const PROXY_PASSWORD: &str = "proxy_password";

/// The contents of the file.
#[derive(Default, PartialEq)]
pub(super) struct Credentials {
    pub(super) key: Option<AccessKey>,
    /// `USER:PASSWORD`.
    pub(super) proxy_login: Option<String>,
}

#[derive(PartialEq)]
pub(super) struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
}

impl Credentials {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let values = assignments(text)?;
        let token = values.get(TOKEN).map(ToString::to_string);
        let key = pair(&values, KEY_ID, SECRET_KEY)?.map(|(id, secret)| AccessKey {
            id: id.into(),
            secret: secret.into(),
            token,
        });
        let login = pair(&values, PROXY_USER, PROXY_PASSWORD)?;
        let proxy_login = login.map(|(user, password)| format!("{user}:{password}"));
        if key.is_none() && proxy_login.is_none() {
            return Err(format!("it has no {KEY_ID} and {SECRET_KEY}"));
        }
        Ok(Self { key, proxy_login })
    }
}

/// The values that are not empty, by their names in lower case.
fn assignments(text: &str) -> Result<BTreeMap<String, &str>, String> {
    let mut values = BTreeMap::new();
    let mut has_profile = false;
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if line.starts_with('[') {
            // Every master and every backup would get the other profiles too.
            if std::mem::replace(&mut has_profile, true) {
                return Err(format!(
                    "line {number} begins a second profile: copy one profile into a file of its own"
                ));
            }
            continue;
        }
        let Some((name, value)) = line.trim_start_matches("export ").split_once('=') else {
            return Err(format!(
                "line {number} is not of the form `{KEY_ID} = VALUE`"
            ));
        };
        let earlier = values.insert(name.trim().to_ascii_lowercase(), bare_value(value));
        if earlier.is_some() {
            return Err(format!("line {number} repeats a name"));
        }
    }
    values.retain(|_, value| !value.is_empty());
    Ok(values)
}

/// A value without its quotes, and without a comment after a space.
fn bare_value(text: &str) -> &str {
    let mut quotes = ['"', '\''].into_iter();
    if let Some((quoted, _)) =
        quotes.find_map(|quote| text.trim().strip_prefix(quote)?.split_once(quote))
    {
        return quoted;
    }
    let mut marks = text.match_indices(['#', ';']).map(|(at, _)| at);
    let comment = marks.find(|at| text[..*at].ends_with(char::is_whitespace));
    text[..comment.unwrap_or(text.len())].trim()
}

/// Two values that need each other.
fn pair<'a>(
    values: &BTreeMap<String, &'a str>,
    first: &str,
    second: &str,
) -> Result<Option<(&'a str, &'a str)>, String> {
    match (values.get(first), values.get(second)) {
        (Some(one), Some(other)) => Ok(Some((one, other))),
        (None, None) => Ok(None),
        (Some(_), None) => Err(format!("it has {first}, but no {second}")),
        (None, Some(_)) => Err(format!("it has {second}, but no {first}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_and_variables_are_read_alike() {
        for text in [
            "[backups]\r\naws_access_key_id = id ; new\r\n; old\r\naws_secret_access_key = a/b=\r\nregion = x",
            "# S3\nAWS_ACCESS_KEY_ID=id\n\nAWS_SECRET_ACCESS_KEY=a/b=\nAWS_SESSION_TOKEN=\n",
            "export AWS_ACCESS_KEY_ID=\"id\"\n  export AWS_SECRET_ACCESS_KEY='a/b=' # new\n",
        ] {
            let key = Credentials::parse(text).unwrap().key.unwrap();
            assert_eq!((&*key.id, &*key.secret, key.token), ("id", "a/b=", None));
        }
        let login = Credentials::parse("proxy_user = me\nproxy_password = p#@:w").unwrap();
        assert!(login.key.is_none());
        assert_eq!(login.proxy_login.unwrap(), "me:p#@:w");
    }

    #[test]
    fn errors_name_the_cause_and_no_secret() {
        for (text, cause) in [
            ("", "it has no aws_access_key_id"),
            ("aws_secret_access_key=hunter2", "but no aws_access_key_id"),
            ("proxy_password=hunter2", "but no proxy_user"),
            ("\nid,hunter2", "line 2 is not of the form"),
            ("hunter2=\nhunter2=", "line 2 repeats"),
            ("[a]\nx=hunter2\n[b]", "line 3 begins a second profile"),
        ] {
            let error = Credentials::parse(text).err().unwrap();
            assert!(error.contains(cause), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
