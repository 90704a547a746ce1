//! `drover feed`: lists, consumes and drops feeds.

use clap::Subcommand;
use drover_client::{Feed, FeedInfo, FeedQuery, Interval};
use drover_report::json;
use drover_wire::decode_key_range;
use serde_json::json;

use super::delivery::Delivery;
use super::exit::Exit;
use super::interrupt::change;
use super::key_names::KeyNames;
use super::notation::RangeArgs;
use super::output::Output;
use super::settle::Settle;
use super::watch::{Waiter, event_json, event_line};
use super::{Global, notice};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List your feeds and their lags, or all for role monitor
    List,
    /// Take over a feed, and print and acknowledge its changes
    ///
    /// With a range, it creates the feed if needed. In a pipe, it acknowledges only what the reader has taken.
    Read(ReadArgs),
    /// Delete a feed, and free its history; safe to repeat
    Drop {
        /// Name of the feed
        name: String,
        /// The user that it belongs to, or "" for none; needs role operator [default: you]
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub struct ReadArgs {
    /// Name of the feed
    name: String,
    #[command(flatten)]
    range: RangeArgs,
    /// Begin a new feed with the current rows
    #[arg(long)]
    initial: bool,
    /// Create the feed even if another user has one with this name and range
    #[arg(long)]
    separate: bool,
    /// Also print the value that each change replaced
    #[arg(long)]
    previous: bool,
    /// Acknowledge no change, so that the next consumer gets them again
    #[arg(long)]
    no_ack: bool,
    /// Exit after the changes up to the present
    #[arg(long)]
    drain: bool,
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    match command {
        Command::List => list(global, output).await?,
        Command::Read(args) => read(global, args, output).await?,
        Command::Drop { name, owner } => {
            let client = global.connect().await?;
            let settle = Settle::Check("feed list".to_owned());
            let dropped = change(settle, client.drop_feed(&name, owner.as_deref(), &global.actor())).await?;
            let text = match (dropped, owner) {
                (true, _) => format!("dropped {name}"),
                (false, Some(_)) => format!("that user has no feed {name}; nothing was changed"),
                (false, None) => {
                    format!("you have no feed {name}; nothing was changed; use --owner for another user's")
                }
            };
            global.print(output, &text, json!({ "name": name, "dropped": dropped }))?;
        }
    }
    Ok(Exit::Done)
}

async fn list(global: &Global, output: &mut Output) -> anyhow::Result<()> {
    let listed = global.connect().await?.feeds().await?;
    let notation = global.notation();
    let range = |info: &FeedInfo| decode_key_range(Some(info.range.clone()?)).ok();
    let feeds = json::Feed::all(&listed).into_iter().zip(listed.feeds.iter().map(range));
    if global.json {
        let object = |(feed, keys): (json::Feed, Option<Interval>)| {
            json::extend(feed, json!({ "range": keys.map(|keys| notation.range_json(&keys)) }))
        };
        let feeds = Vec::from_iter(feeds.map(object));
        return Ok(output.json(&json!({ "feeds": feeds, "max_lag_seconds": listed.max_lag_ms / 1_000 }))?);
    }
    let row = |(feed, keys): (json::Feed, Option<Interval>)| {
        let keys = keys.map(|keys| {
            let end = keys.end().as_key().map_or("the end".to_owned(), |end| format!("\"{}\"", notation.format(end)));
            format!("\"{}\" to {end}", notation.format(keys.start()))
        });
        let state = match &feed.broken {
            Some(why) => format!("broken: {why}"),
            None if feed.overdue => "overdue".to_owned(),
            None => if feed.initial { "initial rows" } else { "ok" }.to_owned(),
        };
        let lag = feed.broken.is_none().then(|| feed.lag());
        let cells = [Some(feed.name), feed.owner, feed.keyspace, keys, lag, Some(state)];
        Vec::from(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())))
    };
    Ok(output.table(&["name", "owner", "keyspace", "keys", "lag", "state"], feeds.map(row).collect())?)
}

async fn read(global: &Global, args: ReadArgs, output: &mut Output) -> anyhow::Result<()> {
    let ReadArgs { name, range, initial, separate, previous, no_ack, drain } = args;
    let notation = global.notation();
    let keys = (!range.is_unbounded()).then(|| range.interval(notation)).transpose()?;
    let client = global.connect().await?;
    let names = KeyNames::fetch(&client).await?;
    let mut query =
        keys.map_or_else(|| FeedQuery::existing(&name), |keys| FeedQuery::new(&name, names.protocol.rows(&keys)));
    query = if initial { query.initial() } else { query };
    query = if separate { query.separate() } else { query };
    query = if previous { query.previous() } else { query };
    let mut feed = client.feed(query).await?;
    let mut waiter = Waiter::default();
    if feed.is_new() {
        notice(&format!("feed {name} is new, and keeps history until it is read or dropped"));
    }
    let delivery = if no_ack { Delivery::Unconfirmed } else { Delivery::to(rustix::stdio::stdout())? };
    let until = if drain { Some(client.now().await?) } else { None };
    loop {
        let batch = waiter.next(&mut feed, Feed::next, Feed::interruption).await?;
        for event in &batch.events {
            match global.json {
                true => output.json(&event_json(notation, names, event))?,
                false => output.line(&event_line(notation, names, event))?,
            }
            delivery.end_line(output)?;
        }
        // Deliver the events before acknowledging them, so that killing the process repeats events and loses none.
        if !batch.events.is_empty() {
            delivery.end_batch(output)?;
        }
        let is_last = until.is_some_and(|until| batch.resolved_ts >= until);
        // Acknowledge the last batch even if it is empty. Otherwise an idle feed that is only read with --drain would
        // never advance, and would break at its lag limit.
        if !no_ack && (is_last || !batch.events.is_empty()) {
            client.ack_feed(&batch.token).await?;
        }
        if is_last {
            return Ok(());
        }
    }
}
