//! One connection to a server.

use std::io;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::{TcpStream, ToSocketAddrs};

use crate::decoder::Decoder;
use crate::{Reply, encode_command};

const READ_BYTES: usize = 16 << 10;

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A client without timeouts or retries. A server's error is a [`Reply`]. After an I/O error, the outcome of the commands
/// in flight is unknown and the client is unusable.
pub struct Client {
    reader: Reader,
    writer: WriteHalf<Box<dyn Duplex>>,
}

struct Reader {
    stream: ReadHalf<Box<dyn Duplex>>,
    unread: BytesMut,
    decoder: Decoder,
}

impl Client {
    /// Connects without TLS.
    pub async fn connect(address: impl ToSocketAddrs) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self::new(stream))
    }

    /// Uses an open stream.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let (stream, writer) = tokio::io::split(Box::new(stream) as Box<dyn Duplex>);
        Self { reader: Reader { stream, unread: BytesMut::new(), decoder: Decoder::default() }, writer }
    }

    /// Sends a command, and returns the next reply.
    pub async fn call(&mut self, command: impl IntoIterator<Item = impl AsRef<[u8]>>) -> io::Result<Reply> {
        self.send(command).await?;
        self.receive().await
    }

    /// Sends a command.
    pub async fn send(&mut self, command: impl IntoIterator<Item = impl AsRef<[u8]>>) -> io::Result<()> {
        let mut bytes = Vec::new();
        encode_command(command, &mut bytes);
        write(&mut self.writer, &bytes).await
    }

    /// Returns the next reply or message. It is cancel-safe.
    pub async fn receive(&mut self) -> io::Result<Reply> {
        self.reader.next().await
    }

    /// Sends all commands without waiting, and returns one reply for each.
    pub async fn pipeline(
        &mut self,
        commands: impl IntoIterator<Item = impl IntoIterator<Item = impl AsRef<[u8]>>>,
    ) -> io::Result<Vec<Reply>> {
        let mut bytes = Vec::new();
        let mut count = 0;
        for command in commands {
            encode_command(command, &mut bytes);
            count += 1;
        }
        // Read while writing, because a server may stop reading until its replies are read.
        Ok(tokio::try_join!(write(&mut self.writer, &bytes), self.reader.take(count))?.1)
    }
}

async fn write(writer: &mut WriteHalf<Box<dyn Duplex>>, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

impl Reader {
    async fn next(&mut self) -> io::Result<Reply> {
        loop {
            let mut rest = &self.unread[..];
            let decoded = self.decoder.decode(&mut rest);
            self.unread.advance(self.unread.len() - rest.len());
            if let Some(reply) = decoded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))? {
                return Ok(reply);
            }
            self.unread.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection"));
            }
        }
    }

    async fn take(&mut self, count: usize) -> io::Result<Vec<Reply>> {
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            replies.push(self.next().await?);
        }
        Ok(replies)
    }
}
