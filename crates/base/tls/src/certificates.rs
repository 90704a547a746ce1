//! Keeps the certificates in step with their files.
//!
//! Polling compares contents, because times and inodes do not show every way to replace a file. The CAs, their
//! revocation lists and each pair reload separately, so that one broken file cannot delay a change to another.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use tokio::sync::Notify;

use crate::certificate::server_name;
use crate::files::Contents;
use crate::identity::{Identity, first_to_expire};
use crate::pem::Pem;
use crate::revocations::Revocations;
use crate::stream::Peer;
use crate::trust::{Side, Trust};
use crate::{Certificate, ClusterKey, FileError, Files, Revocation, Throttle, Validity, public};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long changed files must stay the same. A partly written bundle may look like one without its last CA.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// The last usable contents of some [`Files`].
pub struct Certificates {
    files: Files,
    is_node: bool,
    current: Mutex<Current>,
    /// The files as last seen. Locked throughout a reload.
    seen: Mutex<Contents>,
    reloaded: Notify,
    /// The other sides of the open connections.
    pub(crate) peers: Mutex<Vec<Peer>>,
    pub(crate) dial_failures: Throttle,
    pub(crate) requires_tls13: AtomicBool,
}

#[derive(Clone)]
pub(crate) struct Current {
    pub trust: Arc<Trust>,
    pub identity: Option<Arc<Identity>>,
    pub public: Option<Arc<Identity>>,
    cluster_key: Option<Arc<ClusterKey>>,
    problems: Vec<FileError>,
}

impl Current {
    /// Replaces `trust` only if it has changed, because every open connection is then verified again.
    fn reload_trust(&mut self, files: &Files, contents: &Contents) {
        let old = Arc::clone(&self.trust);
        let mut trust = contents.ca.clone().and_then(|pem| Trust::parse(&pem)).unwrap_or_else(|problem| {
            self.problems.push(problem);
            Trust::clone(&old)
        });
        let (revocations, problem) =
            old.revocations.reload(&files.revocations(), contents.revocations.clone(), &trust.authorities);
        trust.revocations = revocations;
        self.problems.extend(problem);
        if trust.authorities != old.authorities || trust.revocations != old.revocations {
            let revoked = trust.revocations.count;
            let unlisted = trust.revocations.unlisted.len();
            tracing::info!(count = trust.authorities.len(), revoked, "reloaded the trusted CAs and their revocations");
            if unlisted > 0 {
                tracing::warn!(unlisted, "the revocation lists lack earlier revocations, which stay in force");
            }
            self.trust = Arc::new(trust);
        }
    }

    fn reload_public(&mut self, pair: &(Pem, Pem), now: SystemTime) -> Result<(), FileError> {
        let new = public::parse(pair, self.identity.as_deref(), &self.trust, now)?;
        if self.public.as_ref().is_none_or(|old| old.chain != new.chain) {
            new.chain[0].validity.check(now).map_err(|problem| pair.0.error(problem))?;
            let expires = humantime::format_rfc3339_seconds(new.validity().not_after);
            tracing::info!(%expires, "reloaded the public certificate");
            self.public = Some(new);
        }
        Ok(())
    }

    /// Only access keys need the file, so a node also starts with a damaged one.
    fn load_cluster_key(&mut self, contents: &Contents) {
        match contents.cluster_key.clone().map(|file| ClusterKey::parse(&file?)).transpose() {
            Ok(key) => self.cluster_key = key.map(Arc::new),
            Err(problem) => self.problems.push(problem),
        }
    }
}

/// The certificates in use.
#[derive(Debug, Clone)]
pub struct Summary {
    /// This side's certificate.
    pub certificate: Option<Certificate>,
    /// The first to expire of that certificate and its intermediates.
    pub chain: Option<Validity>,
    /// The second certificate, and the first to expire of it and its intermediates.
    pub public: Option<(Certificate, Validity)>,
    /// The first CA to expire.
    pub ca: Validity,
    /// The name of a trusted CA above the certificate's own issuer. All its other issuers are trusted too.
    pub ca_above_issuer: Option<String>,
    /// A fingerprint of the revoked certificates, or empty if there are none.
    pub revocations_id: String,
    /// The number of certificates in that fingerprint.
    pub revocations: usize,
    /// The revocations that are in force although the file of lists lacks them.
    pub unlisted: Vec<Revocation>,
    /// The trusted CAs.
    pub authorities: Vec<Certificate>,
    /// Why a revoked certificate may still pass. Each continues a sentence about the file of lists.
    pub revocation_warnings: Vec<String>,
    /// Why files on disk are not in use.
    pub problems: Vec<FileError>,
}

impl Summary {
    /// Whether a client that dials `address` (`host:port`) gets the second certificate, which is then valid there.
    pub fn presents_public(&self, address: &str) -> bool {
        let all = self.certificate.as_ref().zip(self.public.as_ref()).zip(server_name(address));
        all.is_some_and(|((own, (public, _)), name)| public::is_selected(own, public, &name))
    }

    /// The first certificate to expire in each of a node's files, with the file's name in metrics and reports.
    pub fn validities(&self) -> impl Iterator<Item = (&'static str, Validity)> {
        let public = self.public.as_ref().map(|(_, chain)| *chain);
        let all = [("node.crt", self.chain), ("tls.public_cert", public), ("ca.crt", Some(self.ca))];
        all.into_iter().filter_map(|(file, validity)| Some((file, validity?)))
    }
}

impl Certificates {
    /// Loads a client's files, and polls them until the result is dropped. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// If a file is unreadable or malformed, or the key does not match.
    pub fn for_client(files: Files) -> Result<Arc<Self>, FileError> {
        Self::load(files, false)
    }

    /// Like [`Certificates::for_client`], for a node.
    ///
    /// # Errors
    /// Also if a peer with the same CAs would refuse the certificate.
    pub fn for_node(files: Files) -> Result<Arc<Self>, FileError> {
        Self::load(files, true)
    }

    fn load(files: Files, is_node: bool) -> Result<Arc<Self>, FileError> {
        Self::load_once(files.clone(), is_node).or_else(|_| {
            // A renewal may have replaced only half of the pair so far.
            std::thread::sleep(DEBOUNCE);
            Self::load_once(files, is_node)
        })
    }

    fn load_once(files: Files, is_node: bool) -> Result<Arc<Self>, FileError> {
        let contents = files.read(is_node);
        let mut trust = Trust::parse(&contents.ca.clone()?)?;
        match trust.revocations.reload(&files.revocations(), contents.revocations.clone(), &trust.authorities) {
            (revocations, None) => trust.revocations = revocations,
            (_, Some(problem)) => return Err(problem),
        }
        let trust = Arc::new(trust);
        let identity = contents.pair.clone()?.map(|pair| match is_node {
            true => usable(&pair, &trust, is_node, SystemTime::now()),
            false => Identity::parse(&pair, &trust).map(Arc::new),
        });
        let identity = identity.transpose()?;
        // An expired one loads too. Peers do not need it, so it must not keep a node down.
        let public =
            contents.public.clone().map(|pair| public::parse(&pair?, identity.as_deref(), &trust, SystemTime::now()));
        let mut current =
            Current { identity, public: public.transpose()?, trust, cluster_key: None, problems: Vec::new() };
        current.load_cluster_key(&contents);
        let loaded = Arc::new(Self {
            files,
            is_node,
            current: Mutex::new(current),
            seen: Mutex::new(contents),
            reloaded: Notify::new(),
            peers: Mutex::default(),
            dial_failures: Throttle::default(),
            requires_tls13: AtomicBool::new(false),
        });
        tokio::spawn(poll(Arc::downgrade(&loaded)));
        Ok(loaded)
    }

    /// Describes the certificates in use.
    pub fn summary(&self) -> Summary {
        let Current { trust, identity, public, problems, .. } = self.current();
        Summary {
            certificate: identity.as_ref().map(|identity| identity.chain[0].clone()),
            ca_above_issuer: identity.as_ref().and_then(|identity| trust.ca_above_issuer(&identity.chain)),
            chain: identity.map(|identity| identity.validity()),
            public: public.map(|public| (public.chain[0].clone(), public.validity())),
            ca: first_to_expire(&trust.authorities),
            revocations_id: trust.revocations.id.clone(),
            revocations: trust.revocations.count,
            unlisted: trust.revocations.unlisted.clone(),
            authorities: trust.authorities.clone(),
            revocation_warnings: trust.revocations.warnings(&trust.authorities, SystemTime::now()),
            problems,
        }
    }

    /// Checks that a node with the same CAs would accept this side as a client.
    ///
    /// # Errors
    /// With the reason why it would not.
    pub fn check_as_client(&self) -> Result<(), FileError> {
        let Current { trust, identity, .. } = self.current();
        let Some((identity, (path, _))) = identity.zip(self.files.pair.as_ref()) else { return Ok(()) };
        identity.check(&[Side::Client], &trust, UnixTime::now()).map_err(|problem| FileError::new(path, problem))
    }

    /// A node's cluster key, if it has one.
    pub fn cluster_key(&self) -> Option<Arc<ClusterKey>> {
        self.current.lock().cluster_key.clone()
    }

    /// Every certificate that is refused as revoked.
    pub fn revocations(&self) -> Arc<BTreeSet<Revocation>> {
        Arc::clone(&self.current.lock().trust.revocations.all)
    }

    /// Adds or withdraws revocations. Those that the file of lists has stay in force. Blocks during a reload.
    pub fn change_revocations(&self, change: impl FnOnce(&mut BTreeSet<Revocation>)) {
        let _seen = self.seen.lock();
        let mut trust = Trust::clone(&self.current().trust);
        let Revocations { lists, mut all, .. } = trust.revocations;
        change(Arc::make_mut(&mut all));
        trust.revocations = Revocations::new(lists, &all, &trust.authorities);
        self.current.lock().trust = Arc::new(trust);
    }

    /// Completes once the files have been reloaded since it last did. Only one task may wait.
    pub async fn reloaded(&self) {
        self.reloaded.notified().await;
    }

    pub(crate) fn current(&self) -> Current {
        self.current.lock().clone()
    }

    /// Reloads the files, and closes the connections whose certificates are not valid at `now`. Blocks.
    pub fn refresh(&self, now: SystemTime) {
        let mut seen = self.seen.lock();
        let contents = self.files.read(self.is_node);
        let has_changed = contents != *seen && {
            std::thread::sleep(DEBOUNCE);
            contents == self.files.read(self.is_node)
        };
        if has_changed {
            *seen = contents;
        }
        // Time alone makes a postdated certificate usable.
        if has_changed || !self.current().problems.is_empty() {
            self.reload(&seen, now);
        }
        // Verifying many connections must not hold up new ones.
        let peers = std::mem::take(&mut *self.peers.lock());
        let trust = self.current().trust;
        let kept: Vec<Peer> = peers.into_iter().filter_map(|peer| peer.keep_if_valid(&trust, now)).collect();
        self.peers.lock().extend(kept);
    }

    fn reload(&self, contents: &Contents, now: SystemTime) {
        let mut next = self.current();
        let known = std::mem::take(&mut next.problems);
        next.reload_trust(&self.files, contents);
        let pair = contents.pair.clone().transpose();
        match pair.map(|pair| usable(&pair?, &next.trust, self.is_node, now)) {
            Some(Ok(new)) if next.identity.as_ref().is_none_or(|old| old.chain != new.chain) => {
                let expires = humantime::format_rfc3339_seconds(new.validity().not_after);
                tracing::info!(%expires, "reloaded the certificate");
                next.identity = Some(new);
            }
            Some(Err(problem)) => next.problems.push(problem),
            Some(Ok(_)) | None => {}
        }
        let problem =
            contents.public.clone().and_then(|pair| pair.and_then(|pair| next.reload_public(&pair, now)).err());
        next.problems.extend(problem);
        next.load_cluster_key(contents);
        for problem in next.problems.iter().filter(|problem| !known.contains(problem)) {
            tracing::warn!(%problem, "cannot reload a certificate file; its last usable version stays in use");
        }
        *self.current.lock() = next;
        self.reloaded.notify_one();
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

fn usable(pair: &(Pem, Pem), trust: &Trust, is_node: bool, now: SystemTime) -> Result<Arc<Identity>, FileError> {
    let identity = Identity::parse(pair, trust)?;
    // A client needs only the nodes' CAs, which may not include its own.
    let checked = if is_node {
        identity.check(&[Side::Server, Side::Client], trust, unix_time(now))
    } else {
        identity.chain[0].validity.check(now)
    };
    checked.map(|()| Arc::new(identity)).map_err(|problem| pair.0.error(problem))
}

pub(crate) fn unix_time(time: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

async fn poll(certificates: Weak<Certificates>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(certificates) = certificates.upgrade() else { return };
        // This fails only when the runtime shuts down.
        let _ = drover_seams::blocking::aside(move || certificates.refresh(SystemTime::now())).await;
    }
}
