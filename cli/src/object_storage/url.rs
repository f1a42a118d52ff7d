//! Parses `s3://`, `gs://` and `az://` URLs.

use std::fmt;

use anyhow::{anyhow, bail, ensure};
use object_store::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provider {
    Amazon,
    Google,
    Azure,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    pub(super) provider: Provider,
    pub(super) bucket: String,
    pub(super) path: Path,
    /// The URL ends with a slash or has no path.
    pub(crate) is_prefix: bool,
}

impl Url {
    /// Returns `None` for a file name. Errors do not quote the argument, which may contain a password.
    pub(crate) fn parse(argument: &std::path::Path) -> anyhow::Result<Option<Self>> {
        let Some((scheme, rest)) = argument.to_str().and_then(|text| text.split_once("://")) else { return Ok(None) };
        let provider = match scheme {
            "s3" => Provider::Amazon,
            "gs" => Provider::Google,
            "az" => Provider::Azure,
            _ if scheme.contains('/') => return Ok(None),
            _ => bail!("the URL's scheme is not supported; use s3://, gs:// or az://"),
        };
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        ensure!(
            !bucket.is_empty() && bucket.bytes().all(is_plain) && !path.contains(['?', '#']),
            "the URL must have the form {scheme}://BUCKET/PATH; set the endpoint and the credentials in the environment"
        );
        let is_prefix = path.is_empty() || path.ends_with('/');
        let path =
            Path::parse(path).map_err(|_| anyhow!("the URL's path has an empty, relative or invalid segment"))?;
        Ok(Some(Self { provider, bucket: bucket.to_owned(), path, is_prefix }))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.provider {
            Provider::Amazon => "s3",
            Provider::Google => "gs",
            Provider::Azure => "az",
        };
        let slash = if self.is_prefix && !self.path.as_ref().is_empty() { "/" } else { "" };
        write!(f, "{scheme}://{}/{}{slash}", self.bucket, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_prefixes_and_files_are_told_apart() {
        let parse = |text: &str| Url::parse(text.as_ref()).unwrap().map(|url| (url.to_string(), url.is_prefix));
        for (text, is_prefix) in [("s3://b/a/x", false), ("gs://b/a/", true), ("az://b/", true), ("s3://b/ä %", false)]
        {
            assert_eq!(parse(text), Some((text.to_owned(), is_prefix)));
        }
        assert_eq!(parse("s3://b"), Some(("s3://b/".to_owned(), true)));
        for file in ["orders.backup", "-", "./s3://b/x"] {
            assert_eq!(parse(file), None);
        }
    }

    #[test]
    fn invalid_urls_are_refused_without_being_quoted() {
        for text in ["https://secret/x", "s3://", "s3://k:secret@b/x", "az://b/x?sig=secret", "s3://b/../secret"] {
            let error = Url::parse(text.as_ref()).unwrap_err().to_string();
            assert!(error.starts_with("the URL") && !error.contains("secret"), "{error}");
        }
    }
}
