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

use super::closing::{closes_cleanly, has_received_all};
use super::connection::Connection;
use super::socket::Socket;
use super::{End, HANDSHAKE_TIMEOUT, PROTOCOL_ERROR, Server, Stream};
use crate::redeliver::{Deliveries, Ending};
use crate::{Client, Error, Node};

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
        Some(Err(end)) => return count(server, slot, &end),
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
    count(server, slot, &end);
    match deliveries.filter(|deliveries| deliveries.last_sent_at().is_some()).zip(server.node.get()) {
        Some((deliveries, node)) => Box::pin(close_with_pops(server, node, socket, stream, end, &deliveries)).await,
        None => socket.close(end).await,
    }
}

/// Closes a connection that has unconfirmed pops, and confirms them if the client has their elements.
async fn close_with_pops(
    server: &Server,
    node: &Node,
    socket: Socket,
    stream: Stream,
    end: End,
    deliveries: &Deliveries,
) {
    let stopping = server.listener.stopping();
    // A worker may have closed because the stop broke another of its connections.
    let closed = if stopping.is_cancelled() { Ending::Stopped } else { Ending::Closed };
    let into_tcp = |socket: Socket| {
        drop(socket);
        stream.into_inner().and_then(drover_tls::Stream::into_tcp)
    };
    let ending = match end {
        End::ClosingWithPops if !deliveries.has_seen_outage() => match into_tcp(socket) {
            Some(tcp) if closes_cleanly(&tcp, node.host.max_clients(), stopping).await => closed,
            _ => Ending::Failed,
        },
        End::StoppingWithPops => match into_tcp(socket) {
            Some(tcp) if has_received_all(&tcp) => Ending::Stopped,
            _ => Ending::Failed,
        },
        _ => {
            // A remaining clone of the stream would keep the socket open.
            drop(into_tcp);
            socket.close(end).await;
            Ending::Failed
        }
    };
    deliveries.conclude(node, ending).await;
}

/// Runs a client's commands. Drops them if it leaves while they wait for the cluster, or they would run after the outage.
async fn serve_client(server: &Server, client: Client, socket: &mut Socket, stream: &Stream) -> Result<!, End> {
    let node = Arc::clone(&client.node);
    let entry = Arc::clone(&client.entry);
    // The condition needs no timer, because `Socket::drive_io` wakes the task when the client leaves, and then regularly.
    let abandoned = poll_fn(|cx| if node.contact.delays(&entry) { stream.poll_end(cx) } else { Poll::Pending });
    tokio::select! {
        biased;
        ended = Connection::new(client, socket, server.limits).run(server.listener.stopping()) => ended,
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

fn count(server: &Server, slot: &Slot, end: &End) {
    if let End::Cut(cause) | End::Refused(cause, _) = end {
        tracing::debug!(cause, "closing a connection");
        slot.record_close(cause);
        // These two are typical of port scanners and health checks, which store no tasks.
        if let Some(node) = server.node.get().filter(|_| ![HANDSHAKE_TIMEOUT, PROTOCOL_ERROR].contains(cause)) {
            node.redelivery.note_refusal();
        }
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
    let (stream, info) = accepted.map_err(|_| End::Cut(HANDSHAKE_TIMEOUT))??;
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
