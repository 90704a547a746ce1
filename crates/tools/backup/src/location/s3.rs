//! Builds the S3 client: its keys, its checksums and the certificates that it trusts.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::{Certificate, ClientOptions};

use super::keys::KeyFile;
use super::{ENDPOINTS, KEY_FILE, SYSTEM_ROOTS};
use crate::{Error, Result};

/// Long enough to upload a part over a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

pub fn client(bucket: &str, variables: &BTreeMap<String, String>) -> Result<AmazonS3> {
    // reqwest has no provider of its own. This fails only if one is installed already.
    #[allow(deprecated, reason = "ring is the only provider in this build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let endpoint = ENDPOINTS.iter().find_map(|name| variables.get(*name));
    let is_http = endpoint.is_some_and(|url| url.starts_with("http://"));
    let options = ClientOptions::new().with_timeout(REQUEST_TIMEOUT).with_allow_http(is_http);
    let options = extra_roots(variables, is_http)?.into_iter().fold(options, ClientOptions::with_root_certificate);
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    // A bucket with Object Lock refuses an upload without a checksum.
    if !variables.get("AWS_REQUEST_CHECKSUM_CALCULATION").is_some_and(|when| when.eq_ignore_ascii_case("when_required"))
    {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if let Some(path) = variables.get(KEY_FILE) {
        let profile = variables.get("AWS_PROFILE").map_or("default", String::as_str);
        builder = builder.with_credentials(Arc::new(KeyFile::open(path, profile)?));
    }
    for (name, value) in variables {
        // Other programs have AWS_* variables too.
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    builder.with_bucket_name(bucket).build().map_err(|error| Error::store(&format!("open s3://{bucket}"), &error))
}

/// The CA certificates to trust beside the system's. A client cannot be built without any, even for plain HTTP.
fn extra_roots(variables: &BTreeMap<String, String>, is_http: bool) -> Result<Vec<Certificate>> {
    // With plain HTTP, only a credential service could need the bundle.
    if let Some(path) = variables.get("AWS_CA_BUNDLE").filter(|path| !is_http || Path::new(path).exists()) {
        let invalid = |why: &str| Error::Invalid(format!("cannot use AWS_CA_BUNDLE, {path}: {why}"));
        let pem = std::fs::read(path).map_err(|error| invalid(&error.to_string()))?;
        let roots = Certificate::from_pem_bundle(&pem).ok().filter(|roots| !roots.is_empty());
        return roots.ok_or_else(|| invalid("it must contain certificates in PEM format"));
    }
    let system_has_roots = reqwest::Client::builder().build().is_ok();
    if system_has_roots {
        return Ok(Vec::new());
    }
    // An operator who chose the roots must not get the public ones instead.
    if let Some(name) = SYSTEM_ROOTS.iter().find(|name| !is_http && variables.contains_key(**name)) {
        return Err(Error::Invalid(format!("{name} names no CA certificate; correct it, or set AWS_CA_BUNDLE")));
    }
    let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    Ok(public.map(|der| Certificate::from_der(der).expect("the built-in certificates are valid")).collect())
}
