//! A TCP load balancer, because a Redis or AWS client takes only one address.

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use crate::port::{Protocol, Serving};

/// Gives each connection to the first of `nodes` that accepts it, until the test ends. Returns the port, which is a free
/// one if `port` is 0.
pub async fn start(serving: &Serving<impl Protocol>, port: u16, nodes: &[u64]) -> u16 {
    over(nodes.iter().map(|node| serving.address(*node)).collect(), port).await
}

/// Like [`start`], for any addresses.
pub async fn over(addresses: Vec<String>, port: u16) -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let addresses: Vec<std::net::SocketAddr> = addresses.iter().map(|address| address.parse().unwrap()).collect();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let Ok(mut server) = TcpStream::connect(&*addresses).await else { continue };
            tokio::spawn(async move {
                client.set_nodelay(true)?;
                server.set_nodelay(true)?;
                copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    port
}
