//! Sets up and ends a connection: `HELLO`, `AUTH`, `SELECT`, `RESET` and `QUIT`.

use drover_resp::Protocol;

use super::clients::label;
use crate::args::quoted;
use crate::client::DEFAULT_USER;
use crate::{Args, Client, Error, Reply, Result, databases};

const WRONG_PASSWORD: Error = Error::fixed("WRONGPASS invalid username-password pair or user is disabled.");
const NO_PASSWORD: Error = Error::fixed(
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration \
     is correct?",
);
const HELLO_NEEDS_AUTH: Error = Error::fixed(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option \
     can be used to authenticate the client and select the RESP protocol version at the same time",
);

pub(crate) async fn auth(client: &mut Client, args: Args<'_>) -> Result<Reply> {
    match args.rest() {
        [token] => log_in(client, None, token).await?,
        [user, token] => log_in(client, Some(user), token).await?,
        _ => return Err(Error::SYNTAX),
    }
    Ok(Reply::OK)
}

/// Authenticates with a token. A failure keeps the previous session. On a node that does not enforce authentication,
/// the user `default` takes any password that is not meant as a token, as on a Redis server without a password.
async fn log_in(client: &mut Client, user: Option<&[u8]>, token: &[u8]) -> Result<()> {
    let session = client.authenticate(Some(token.trim_ascii())).await?.ok_or(WRONG_PASSWORD)?;
    match (user, session.caller().name().map(str::as_bytes)) {
        (None, None) => return Err(NO_PASSWORD),
        (Some(user), owner) if user != DEFAULT_USER.as_bytes() && Some(user) != owner => {
            let why = "the token is another user's";
            client.entry.slot.record_failed_login(client.info.remote, session.caller().name(), why);
            return Err(WRONG_PASSWORD);
        }
        _ => client.set_session(Some(session)),
    }
    Ok(())
}

pub(crate) async fn hello(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let protocol = match (!args.is_empty()).then(|| args.integer()) {
        None => client.protocol,
        Some(Ok(2)) => Protocol::Resp2,
        Some(Ok(3)) => Protocol::Resp3,
        Some(Ok(_)) => return Err(Error::fixed("NOPROTO unsupported protocol version")),
        Some(Err(_)) => return Err(Error::new("Protocol version is not an integer or out of range")),
    };
    let mut credentials = None;
    let mut name = None;
    while !args.is_empty() {
        if args.len() > 2 && args.flag("auth") {
            credentials = Some((args.next()?, args.next()?));
        } else if args.len() > 1 && args.flag("setname") {
            name = Some(label("Client names", args.next()?)?);
        } else {
            return Err(Error::new(format_args!("Syntax error in HELLO option '{}'", quoted(&args[0]))));
        }
    }
    if let Some((user, token)) = credentials {
        log_in(client, Some(user), token).await?;
    }
    client.session().map_err(|_| HELLO_NEEDS_AUTH)?;
    if let Some(name) = name {
        client.entry.status.lock().name = name;
    }
    client.protocol = protocol;
    let fields = [
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(client.node.config.redis.version.as_str().to_owned())),
        ("proto", Reply::Integer(protocol as i64)),
        ("id", Reply::Integer(client.entry.id)),
        ("mode", Reply::bulk("standalone")),
        ("role", Reply::bulk("master")),
        ("modules", Reply::Array(Vec::new())),
    ];
    Ok(Reply::Map(fields.map(|(name, value)| (Reply::bulk(name), value)).into()))
}

pub(crate) async fn select(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let index = u8::try_from(args.integer()?).ok().filter(|index| *index < databases::COUNT);
    client.db = index.ok_or(Error::fixed("ERR DB index is out of range"))?;
    Ok(Reply::OK)
}

/// Returns to the state of a new connection, which has the rights of its certificate.
pub(crate) async fn reset(client: &mut Client, _: Args<'_>) -> Result<Reply> {
    let session = client.authenticate(None).await?;
    client.stop_tracking();
    client.set_session(session);
    (client.db, client.protocol, client.reply_mode, client.multi, client.subscriptions) = Default::default();
    client.entry.status.lock().name.clear();
    Ok(Reply::simple("RESET"))
}

pub(crate) async fn quit(client: &mut Client, _: Args<'_>) -> Result<Reply> {
    client.has_quit = true;
    client.killed.cancel();
    Ok(Reply::OK)
}
