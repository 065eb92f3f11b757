//! Reads PEM files. Any user with the `policymaker` tag can choose the paths, so a file may be huge, a device
//! or a pipe, and errors must not quote its contents.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustix::fs::{Mode, OFlags};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Maximum size of a PEM file. An operating system's CA bundle is about 250 kB.
pub const FILE_MAX_BYTES: u64 = 4 << 20;

pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = read(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let found = found.map_err(|_| "it is not valid PEM")?;
    if found.is_empty() { Err("it contains no PEM certificate".to_owned()) } else { Ok(found) }
}

pub(super) fn private_key(path: &Path, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    let pem = read(path)?;
    if pem.contains("Proc-Type: 4,ENCRYPTED") {
        return Err("the key uses legacy PEM encryption; convert it with `openssl pkcs8 -topk8`".to_owned());
    }
    let Some((_, rest)) = pem.split_once("-----BEGIN ENCRYPTED PRIVATE KEY-----") else {
        return PrivateKeyDer::from_pem_slice(pem.as_bytes())
            .map_err(|_| "it contains no PEM key".to_owned());
    };
    let password = password.ok_or("the key is encrypted; set the option `password`")?;
    let encoded: String = rest.split('-').next().unwrap_or_default().split_whitespace().collect();
    let der = STANDARD.decode(encoded).map_err(|_| "it is not valid PEM")?;
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(der.as_slice())
        .map_err(|_| "the key is malformed, or its encryption scheme is not supported")?;
    let key = encrypted.decrypt(password).map_err(|_| "the password does not decrypt the key")?;
    Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into()))
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = read_bounded(path).map_err(|error| error.to_string())?;
    crate::pem::decode(&bytes).map_err(|error| error.to_string())
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let not_regular = || io::Error::other("it is not a regular file");
    // Opening a device can have side effects, so check the file type both before and after opening.
    if !path.metadata()?.is_file() {
        return Err(not_regular());
    }
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(not_regular());
    }
    if metadata.len() > FILE_MAX_BYTES {
        return Err(io::Error::other(format!("it is larger than {} MiB", FILE_MAX_BYTES >> 20)));
    }
    // The kernel's pseudo-files report a length of 0 and can be endless, so they are not read at all.
    let mut bytes = Vec::new();
    file.take(metadata.len()).read_to_end(&mut bytes)?;
    Ok(bytes)
}
