//! The CA of a cluster: it creates the certificates of nodes and clients, and revokes them.
//!
//! If `ca-key.pem` is the key of another CA than `ca.pem`, signing succeeds, but nobody accepts the signature. So a new
//! certificate or revocation list is verified against `ca.pem` before it is written.

use super::Keys;
use super::certificate::{Limit, Role, SCOPED_NAME, Serial, Subject};
use super::files::{
    AUTHORITY, AUTHORITY_KEY, CERTIFICATE, FILE_BYTES_MAX, KEY, KeyTexts, KeysError, NewFile, REVOKED, Result, Secret,
    bad, certificates, check_unencrypted, failed, read, read_revoked, replace, write_new,
};
use super::ledger::{Entry, Invitation, Ledger};
use super::revoked::{Revoked, SignedList};
use super::trust::Trust;
use keelfs_base::durable;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType,
    SerialNumber,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Certificates are valid from this long before they are made, because the clocks of other machines may be behind.
const BACKDATED: Duration = DAY;
/// How long a certificate of a node or a client is valid. That of a CA is valid for three times as long.
pub const CERTIFICATE_TIME: Duration = Duration::from_secs(3652 * 24 * 3600);

/// The directory of a CA, opened to sign something.
struct Authority {
    directory: PathBuf,
    trust: Arc<Trust>,
    /// The contents of `revoked.pem`.
    revoked: Option<Vec<u8>>,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn open(directory: &Path) -> Result<Authority> {
        let text = read(&directory.join(AUTHORITY), Secret::No)?;
        let trust = Trust::parse(&text).map_err(|why| failed("use", directory, &why))?;
        let revoked = read_revoked(directory)?;

        let key_path = directory.join(AUTHORITY_KEY);
        let key_text = String::from_utf8_lossy(&read(&key_path, Secret::Yes)?).into_owned();
        check_unencrypted(AUTHORITY_KEY, key_text.as_bytes())?;
        let key = KeyPair::from_pem(&key_text).map_err(|why| failed("use", &key_path, &why))?;
        // All CAs have the same name, so it need not be read from `ca.pem`.
        Ok(Authority { directory: directory.into(), trust, revoked, issuer: Issuer::new(authority_params(), key) })
    }

    /// A ledger with only the revocations in `revoked.pem`. A damaged file is an error: if it counted as empty, the
    /// next revocation would replace it with a list that lacks the earlier revocations.
    fn ledger(&self) -> Result<Ledger> {
        let lists = SignedList::parse_all(self.revoked.as_deref(), &self.trust.authorities);
        let lists = lists.map_err(|why| failed("use the CA in", &self.directory, &why))?;
        Ok(Ledger::new(self.trust.clone(), lists))
    }

    /// The subjects of the certificates in this file. The result is never empty. Fails if this CA has not signed them
    /// all.
    fn subjects(&self, path: &Path) -> Result<Vec<Subject>> {
        let all = certificates("the file", &read(path, Secret::No)?)?;
        // A certificate may be followed by those of its issuers, which name no role. So each certificate with a role
        // begins a new chain.
        let chains = all.chunk_by(|_, next| Subject::of(next).is_none());
        chains.map(|chain| self.subject(chain)).collect()
    }

    /// Fails unless the chain is valid now.
    fn subject(&self, chain: &[CertificateDer]) -> Result<Subject> {
        self.trust.check_file("the certificate", chain)?;
        Subject::of(&chain[0]).ok_or_else(|| KeysError::new("it is neither a node's nor a client's".into()))
    }

    /// Returns the list in PEM form.
    fn sign(&self, revoked: &Revoked) -> Result<String> {
        let now = SystemTime::now();
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            // The format demands a time for the next list, but keelfs never checks it.
            next_update: (now + CERTIFICATE_TIME).into(),
            // The format demands a number that grows from list to list. The time serves, so no counter is stored.
            crl_number: UnixTime::now().as_secs().into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(|(serial, since)| revocation_params(serial, *since)).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let text = list.signed_by(&self.issuer).and_then(|list| list.pem());
        text.map_err(|why| failed("sign a list with the CA in", &self.directory, &why))
    }
}

pub fn create_authority(directory: &Path) -> Result<()> {
    let key = generate_key()?;
    let certificate =
        authority_params().self_signed(&key).map_err(|why| failed("create a certificate in", directory, &why))?;
    write_new(
        directory,
        &[
            NewFile { name: AUTHORITY_KEY, text: key.serialize_pem().into_bytes(), secret: Secret::Yes },
            NewFile { name: AUTHORITY, text: certificate.pem().into_bytes(), secret: Secret::No },
        ],
    )
}

/// Create the certificate directory of a node or a client, signed by the CA in another directory.
pub fn issue(authority_directory: &Path, directory: &Path, role: Role) -> Result<()> {
    create(authority_directory, directory, subject_params(role, role.name(), None)?)
}

pub fn issue_scoped(authority_directory: &Path, directory: &Path, limit: &Limit) -> Result<()> {
    create(authority_directory, directory, subject_params(Role::Client, SCOPED_NAME, Some(limit))?)
}

fn create(authority_directory: &Path, directory: &Path, params: CertificateParams) -> Result<()> {
    let authority = Authority::open(authority_directory)?;
    let key = generate_key()?;
    let signed = params.signed_by(&key, &authority.issuer);
    let certificate = signed.map_err(|why| failed("create a certificate in", directory, &why))?.pem();
    let texts = KeyTexts {
        authority: authority.trust.text.clone(),
        certificate: certificate.into_bytes(),
        key: key.serialize_pem().into_bytes(),
        revoked: authority.revoked,
    };

    // This fails if `ca-key.pem` does not match `ca.pem`.
    Keys::new(directory, &texts)
        .map_err(|why| failed("create a certificate with the CA in", authority_directory, &why))?;

    let public = |name, text| NewFile { name, text, secret: Secret::No };
    let mut files = vec![
        NewFile { name: KEY, text: texts.key, secret: Secret::Yes },
        public(CERTIFICATE, texts.certificate),
        public(AUTHORITY, texts.authority),
    ];
    if let Some(revoked) = texts.revoked {
        files.push(public(REVOKED, revoked));
    }
    write_new(directory, &files)
}

/// Add certificates to `revoked.pem` in the directory of a CA. `keys` are certificate directories, or files of
/// certificates. Returns the path of the list and how many certificates it contains. On an error, the list is not
/// changed.
pub fn revoke(authority_directory: &Path, keys: &[PathBuf]) -> Result<(PathBuf, usize)> {
    let authority = Authority::open(authority_directory)?;
    let mut serials = Vec::new();
    for path in keys {
        let file = if path.is_dir() { &path.join(CERTIFICATE) } else { path };
        let subjects = authority.subjects(file).map_err(|why| failed("revoke", file, &why))?;
        serials.extend(subjects.into_iter().map(|subject| subject.serial));
    }
    revoke_serials(authority_directory, &serials, &authority.ledger()?)
}

/// Like [`revoke`], for the certificates with these serial numbers.
///
/// The new list also gets the revocations in the caller's `ledger`. The `revoked.pem` here may lack some of them,
/// because another machine may have signed them with a copy of the CA's directory.
pub fn revoke_serials(authority_directory: &Path, serials: &[Serial], ledger: &Ledger) -> Result<(PathBuf, usize)> {
    // Without the lock, two revocations could read the same list, and the later one would undo the other.
    let _lock = durable::lock(authority_directory).map_err(|why| failed("use", authority_directory, &why))?;
    let authority = Authority::open(authority_directory)?;

    // `extend` overwrites dates, so a certificate that was revoked before keeps its earlier date.
    let mut revoked: Revoked = serials.iter().map(|serial| (serial.clone(), UnixTime::now())).collect();
    for list in ledger.lists.iter().chain(&authority.ledger()?.lists) {
        // The caller's ledger may also have lists of CAs that are not in this `ca.pem`.
        if authority.trust.authorities.contains(&list.signer) {
            revoked.extend(list.revoked.clone());
        }
    }

    let text = authority.sign(&revoked)?;
    let path = authority_directory.join(REVOKED);
    if text.len() as u64 > FILE_BYTES_MAX {
        return bad(format!("cannot revoke more certificates: {} is full. Replace the CA", path.display()));
    }

    SignedList::parse_all(Some(text.as_bytes()), &authority.trust.authorities).map_err(|_| {
        failed("revoke certificates with", authority_directory, &"ca-key.pem does not belong to ca.pem")
    })?;
    replace(&path, &text)?;
    Ok((path, revoked.len()))
}

/// A ledger that trusts the CA in this directory, and contains its list of revoked certificates.
pub fn ledger_of(authority_directory: &Path) -> Result<Ledger> {
    Authority::open(authority_directory)?.ledger()
}

/// The entry of the ledger that gives a name to the first certificate in this file.
pub fn invitation_entry(name: &str, certificate: &Path, is_tracked: bool) -> Result<Entry> {
    let chain = certificates(&certificate.display().to_string(), &read(certificate, Secret::No)?)?;
    Ok(Entry::Invitation(Invitation { name: name.into(), certificate: chain[0].to_vec(), is_tracked }))
}

pub struct Issued {
    pub role: Role,
    /// `None`: the certificate is not scoped.
    pub limit: Option<Arc<Limit>>,
    pub is_revoked: bool,
}

/// Read a certificate that the CA in this directory has signed.
pub fn issued(authority_directory: &Path, certificate: &Path) -> Result<Issued> {
    let authority = Authority::open(authority_directory)?;
    let mut subjects = authority.subjects(certificate).map_err(|why| failed("use", certificate, &why))?;
    let subject = subjects.remove(0);
    let is_revoked = authority.ledger()?.is_revoked(&subject.serial);
    Ok(Issued { role: subject.role, limit: subject.limit, is_revoked })
}

/// Decision: P-256, and not the stronger P-384, which the library rcgen prefers. The library ring computes its
/// signatures so slowly that handshakes time out on busy nodes. This key only signs. Recorded traffic is protected by
/// the key exchange, for which rustls chooses its own algorithm.
fn generate_key() -> Result<KeyPair> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(|why| KeysError::new(format!("cannot generate a key: {why}")))
}

/// All CAs have the same name; their keys tell them apart.
fn authority_params() -> CertificateParams {
    let mut params = base_params("keelfs cluster authority", CERTIFICATE_TIME * 3);
    // The constraint 0 forbids intermediate CAs.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn subject_params(role: Role, dns_name: &str, limit: Option<&Limit>) -> Result<CertificateParams> {
    let mut params = base_params(&format!("keelfs {role}"), CERTIFICATE_TIME);
    let ascii = |text: &str| text.try_into().map_err(|why| KeysError::new(format!("cannot name a {role}: {why}")));
    params.subject_alt_names = vec![SanType::DnsName(ascii(dns_name)?)];
    if let Some(limit) = limit {
        params.subject_alt_names.push(SanType::URI(ascii(&limit.to_uri())?));
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // In the terms of TLS, a node is both a server and a client, because it also connects to other nodes.
    params.extended_key_usages = match role {
        Role::Node => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        Role::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn base_params(name: &str, time: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + time).into();
    params
}

fn revocation_params(serial: &[u8], since: UnixTime) -> RevokedCertParams {
    RevokedCertParams {
        serial_number: SerialNumber::from_slice(serial),
        revocation_time: (SystemTime::UNIX_EPOCH + Duration::from_secs(since.as_secs())).into(),
        reason_code: None,
        invalidity_date: None,
    }
}
