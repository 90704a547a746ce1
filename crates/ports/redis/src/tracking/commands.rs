//! `CLIENT TRACKING`, `CACHING` and `TRACKINGINFO`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use drover_types::Timestamp;

use super::redirect::Redirect;
use super::{ENTRY_BYTES, Observer, watcher};
use crate::args::quoted;
use crate::{Args, Client, Error, Reply, Result};

const MAX_PREFIX_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Reads,
    OptIn,
    OptOut,
    Broadcast,
}

/// How one connection tracks.
#[derive(Default)]
pub(crate) struct Settings {
    pub(super) mode: Option<Mode>,
    pub(super) is_noloop: bool,
    /// Whether it is in the node's table. That waits for a tracked read, so unused `OPTIN` costs nothing.
    pub(super) is_active: bool,
    /// Whether `CLIENT CACHING` has made the next command an exception.
    pub is_caching: bool,
    /// Set during a step.
    pub observer: Option<Arc<Observer>>,
    prefixes: Vec<Bytes>,
    redirect: Option<Redirect>,
}

impl Settings {
    /// The id of the redirection's target, or 0 without one. `None` if tracking is off.
    pub fn target(&self) -> Option<i64> {
        self.mode.map(|_| self.redirect.as_ref().map_or(0, |redirect| redirect.target))
    }
}

impl Client {
    /// Gives the table the connection's current user and mailbox, if it is active.
    pub fn update_tracker(&self) {
        let Settings { is_active: true, redirect, .. } = &self.tracking else { return };
        let mut table = self.node.tracking.table.lock();
        let tracker = table.trackers.entry(self.entry.id).or_default();
        tracker.mailbox = Arc::clone(redirect.as_ref().map_or(&self.entry.mailbox, |redirect| &redirect.outbox));
        tracker.caller = self.session().ok().map(|session| session.caller().clone());
        tracker.rights = tracker.rights.take().or_else(|| tracker.caller.as_ref()?.current_permissions().ok());
    }

    /// Tells a tracking client to empty its cache.
    pub fn flush_cache(&self) {
        let Settings { mode: Some(_), redirect, .. } = &self.tracking else { return };
        redirect.as_ref().map_or(&self.entry.mailbox, |redirect| &redirect.outbox).push(None);
    }

    pub fn stop_tracking(&mut self) {
        if std::mem::take(&mut self.tracking).is_active {
            self.node.tracking.table.lock().remove(self.entry.id);
        }
    }
}

/// Puts the connection in the table, and waits for the watcher.
pub(super) async fn activate(client: &mut Client, prefixes: Vec<Bytes>) {
    // Without a timestamp, the client only hears of a few earlier changes too.
    let since =
        if prefixes.is_empty() { Timestamp::ZERO } else { watcher::timestamp(&client.node).await.unwrap_or_default() };
    client.tracking.is_active = true;
    client.update_tracker();
    let tracking = &client.node.tracking;
    let id = client.entry.id;
    prefixes.into_iter().for_each(|prefix| tracking.table.lock().add_prefix(id, prefix, since));
    tracking.wanted.notify_one();
    client.killed.run_until_cancelled(tracking.is_running.subscribe().wait_for(|is_running| *is_running)).await;
}

pub(crate) async fn tracking(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let switch = args.word();
    let mut redirect = None;
    let mut prefixes = Vec::new();
    let mut bcast = false;
    let mut optin = false;
    let mut optout = false;
    let mut noloop = false;
    while let Some(option) = args.word() {
        match option.as_str() {
            "redirect" if redirect.is_some() => {
                return Err(Error::new("A client can only redirect to a single other client"));
            }
            "redirect" => redirect = Some(Redirect::open(client, args.integer()?).await?),
            "prefix" => prefixes.push(Bytes::copy_from_slice(args.next()?)),
            "bcast" => bcast = true,
            "optin" => optin = true,
            "optout" => optout = true,
            "noloop" => noloop = true,
            _ => return Err(Error::SYNTAX),
        }
    }
    if switch.filter(|word| word == "on" || word == "off").ok_or(Error::SYNTAX)? == "off" {
        client.stop_tracking();
        return Ok(Reply::OK);
    }
    let settings = &mut client.tracking;
    let mode = choose_mode(settings.mode, [bcast, optin, optout], !prefixes.is_empty())?;
    check_prefixes(&settings.prefixes, &prefixes)?;
    prefixes.extend((bcast && prefixes.is_empty() && !settings.prefixes.contains(&Bytes::new())).then(Bytes::new));
    settings.prefixes.extend(prefixes.iter().cloned());
    settings.prefixes.sort();
    settings.is_caching &= settings.mode == Some(mode);
    settings.mode = Some(mode);
    settings.is_noloop = noloop;
    // The previous redirection must last until the table has stopped using it.
    let _previous = std::mem::replace(&mut settings.redirect, redirect);
    client.update_tracker();
    if bcast {
        activate(client, prefixes).await;
    }
    Ok(Reply::OK)
}

fn choose_mode(current: Option<Mode>, [bcast, optin, optout]: [bool; 3], has_prefixes: bool) -> Result<Mode> {
    let rule = "before disabling tracking for this client, and then re-enabling it with a different mode.";
    let cannot_switch = |what: &str| Err(Error::new(format_args!("You can't switch {what} {rule}")));
    match (current, bcast, optin, optout) {
        (_, false, ..) if has_prefixes => Err(Error::new("PREFIX option requires BCAST mode to be enabled")),
        (Some(mode), ..) if (mode == Mode::Broadcast) != bcast => cannot_switch("BCAST mode on/off"),
        (_, true, false, false) => Ok(Mode::Broadcast),
        (_, true, ..) => Err(Error::new("OPTIN and OPTOUT are not compatible with BCAST")),
        (.., true, true) => Err(Error::new("You can't specify both OPTIN mode and OPTOUT mode")),
        (Some(Mode::OptOut), _, true, _) | (Some(Mode::OptIn), _, _, true) => cannot_switch("OPTIN/OPTOUT mode"),
        (.., true, _) => Ok(Mode::OptIn),
        (.., true) => Ok(Mode::OptOut),
        _ => Ok(Mode::Reads),
    }
}

fn check_prefixes(existing: &[Bytes], added: &[Bytes]) -> Result<()> {
    if existing.iter().chain(added).map(|prefix| ENTRY_BYTES + prefix.len()).sum::<usize>() > MAX_PREFIX_BYTES {
        return Err(Error::new(
            "this connection has too many prefixes; nothing was changed; use fewer and shorter ones",
        ));
    }
    for (at, prefix) in added.iter().enumerate() {
        for (others, which) in [(existing, "an existing"), (&added[at + 1..], "another provided")] {
            if let Some(other) = others.iter().find(|other| other.starts_with(prefix) || prefix.starts_with(other)) {
                let prefix = quoted(prefix);
                let other = quoted(other);
                let rule = "Prefixes for a single client must not overlap";
                return Err(Error::new(format_args!(
                    "Prefix '{prefix}' overlaps with {which} prefix '{other}'. {rule}."
                )));
            }
        }
    }
    Ok(())
}

pub(crate) fn caching(settings: &mut Settings, mut args: Args<'_>) -> Result<Reply> {
    let refusal = match (settings.mode, args.word().as_deref()) {
        (Some(Mode::OptIn), Some("yes")) | (Some(Mode::OptOut), Some("no")) => {
            settings.is_caching = true;
            return Ok(Reply::OK);
        }
        (None, _) => "can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        (_, Some("yes")) => "YES is only valid when tracking is enabled in OPTIN mode.",
        (_, Some("no")) => "NO is only valid when tracking is enabled in OPTOUT mode.",
        _ => return Err(Error::SYNTAX),
    };
    Err(Error::new(format_args!("CLIENT CACHING {refusal}")))
}

pub(crate) fn info(settings: &Settings) -> Reply {
    let mut flags = match settings.mode {
        None => vec!["off"],
        Some(Mode::Reads) => vec!["on"],
        Some(Mode::Broadcast) => vec!["on", "bcast"],
        Some(Mode::OptIn) => vec!["on", "optin", "caching-yes"],
        Some(Mode::OptOut) => vec!["on", "optout", "caching-no"],
    };
    flags.truncate(2 + usize::from(settings.is_caching));
    let is_broken = settings.redirect.as_ref().is_some_and(|redirect| redirect.is_broken.load(Ordering::Relaxed));
    flags.extend(settings.is_noloop.then_some("noloop").into_iter().chain(is_broken.then_some("broken_redirect")));
    Reply::Map(vec![
        (Reply::bulk("flags"), Reply::Set(flags.into_iter().map(Reply::bulk).collect())),
        (Reply::bulk("redirect"), Reply::Integer(settings.target().unwrap_or(-1))),
        (Reply::bulk("prefixes"), Reply::array(settings.prefixes.clone())),
    ])
}
