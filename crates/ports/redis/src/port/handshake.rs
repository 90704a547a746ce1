//! Sets up an accepted socket: TLS, admission and certificate authentication. A refused client gets an error reply.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use drover_front::Connection as Slot;
use drover_kit::socket::ConnectionInfo;
use drover_resp::Limit;
use drover_tls::Protocol;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::closing::close_cleanly;
use super::connection::Connection;
use super::socket::Socket;
use super::{End, Server, Stream};
use crate::{Client, Error};

/// How long a connection waits for a starting node.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a temporary refusal waits for the command that it answers.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1);
/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;
const STARTING: Error = Error::fixed("LOADING this node is starting, or waits for `drover init`; nothing was changed");

struct Opened {
    info: Arc<ConnectionInfo>,
    local: SocketAddr,
    wants_tls: bool,
}

pub(super) async fn serve(server: Arc<Server>, tcp: TcpStream, slot: Slot) {
    let slot = Arc::new(slot);
    tokio::select! {
        biased;
        () = slot.replaced() => {}
        () = run(&server, tcp, &slot) => {}
    }
}

async fn run(server: &Server, tcp: TcpStream, slot: &Arc<Slot>) {
    let (stream, opened) = match server.listener.stopping().run_until_cancelled(open(server, tcp)).await {
        Some(Ok(opened)) => opened,
        Some(Err(end)) => return count(slot, &end),
        None => return,
    };
    let _counted = (!opened.info.is_tls).then(|| server.metrics.tls.plaintext());
    let mut socket = Socket::new(stream.clone(), slot.memory(), server);
    let mut deliveries = None;
    let Err(end) = {
        let serving = pin!(async {
            let client = match admit(server, slot, opened).await {
                Err(End::Refused(cause, error)) if error.is_temporary() => {
                    return Err(refuse_temporarily(&mut socket, cause, error).await);
                }
                admitted => admitted?,
            };
            deliveries = Some(Arc::clone(&client.deliveries));
            serve_client(server, client, &mut socket, &stream).await
        });
        stream.supervise(serving).await.unwrap_or(Err(End::Cut("paused")))
    };
    count(slot, &end);
    let is_finished = matches!(end, End::Closed) && socket.input.offset().is_none() && socket.output.is_flushed();
    let Some(deliveries) = deliveries.filter(|deliveries| is_finished && deliveries.is_confirmed_by_close()) else {
        return socket.close(end).await;
    };
    drop(socket);
    if let Some(tcp) = stream.into_inner().and_then(drover_tls::Stream::into_tcp)
        && let Some(node) = server.node.get()
        && close_cleanly(tcp, node.host.max_clients(), server.listener.stopping()).await
    {
        Box::pin(deliveries.confirm_by_close(node)).await;
    }
}

/// Runs a client's commands. Drops them if it leaves while they wait for the cluster, or they would run after the outage.
async fn serve_client(server: &Server, client: Client, socket: &mut Socket, stream: &Stream) -> Result<!, End> {
    let (node, entry) = (Arc::clone(&client.node), Arc::clone(&client.entry));
    // The condition needs no timer, because `Socket::drive_io` wakes the task when the client leaves, and then regularly.
    let abandoned = poll_fn(|cx| if node.contact.delays(&entry) { stream.poll_end(cx) } else { Poll::Pending });
    tokio::select! {
        biased;
        ended = Connection::new(client, socket, server.limits).run() => ended,
        () = abandoned => Err(End::Cut("cut_off")),
    }
}

/// Reads the first command, which decides whether the client expects an error or only a closed connection.
async fn refuse_temporarily(socket: &mut Socket, cause: &'static str, error: Error) -> End {
    let mut commands = VecDeque::new();
    let received = timeout(COMMAND_TIMEOUT, socket.input.receive(&mut commands, Limit::Unauthenticated)).await;
    match (received, commands.front()) {
        (Ok(Ok(())), Some(command)) if crate::outage::closes(command) => End::Cut(cause),
        _ => End::Refused(cause, error),
    }
}

fn count(slot: &Slot, end: &End) {
    if let End::Cut(cause) | End::Refused(cause, _) = end {
        tracing::debug!(cause, "closing a connection");
        slot.record_close(cause);
    }
}

async fn open(server: &Server, tcp: TcpStream) -> Result<(Stream, Opened), End> {
    let mut first = [0];
    if !server.enforces {
        // Wait for the first byte without a timeout, because a client's pool may connect long before its first command.
        // A port at its connection limit evicts such connections.
        tcp.peek(&mut first).await?;
    }
    let local = tcp.local_addr()?;
    let accepted = timeout(server.limits.handshake_timeout, server.acceptor.accept(tcp, Protocol::Resp)).await;
    let (stream, info) = accepted.map_err(|_| End::Cut("handshake_timeout"))??;
    Ok((Stream::for_pipelines(stream), Opened { info, local, wants_tls: first == [HANDSHAKE_RECORD] }))
}

async fn admit(server: &Server, slot: &Arc<Slot>, Opened { info, local, wants_tls }: Opened) -> Result<Client, End> {
    let refused = |error| End::Refused("refused", error);
    if wants_tls && !info.is_tls {
        return Err(refused(Error::new("this node has no certificates; connect without TLS")));
    }
    let transport = server.acceptor.check_transport(&info, "a rediss:// URL or --tls, and the cluster's ca.crt");
    transport.map_err(|error| refused(error.into()))?;
    let node = timeout(START_TIMEOUT, server.node.wait()).await.map_err(|_| refused(STARTING))?;
    let mut client =
        Client::new(Arc::clone(node), Arc::clone(slot), info, local, server.listener.stopping().child_token());
    client.set_session(client.authenticate(None).await.map_err(refused)?);
    Ok(client)
}
