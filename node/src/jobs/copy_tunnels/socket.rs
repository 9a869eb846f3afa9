//! The socket with which an engine reaches its node.

use relais_formats::SOCKET_VARIABLE;
use relais_host::entropy::random_u64;
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};

const TOKEN_LIMIT: Duration = Duration::from_secs(10);

/// An abstract Unix socket, because the engine may run as a user who can't reach the node's folders. Every process can
/// connect to it, so the engine first sends a token from its environment.
pub(crate) struct EngineSocket {
    listener: UnixListener,
    name: String,
    token: u128,
}

impl EngineSocket {
    /// Begins to listen.
    pub(crate) fn new() -> io::Result<Self> {
        let name = format!("relais-copy-{:x}", random_u64());
        let token = u128::from(random_u64()) << 64 | u128::from(random_u64());
        Ok(Self { listener: UnixListener::bind(format!("\0{name}"))?, name, token })
    }

    /// Returns the environment variable for the engine.
    pub(crate) fn variable(&self) -> (String, String) {
        (SOCKET_VARIABLE.to_owned(), format!("{} {}", self.name, self.token))
    }

    /// Waits for the engine.
    pub(super) async fn accept(self) -> io::Result<UnixStream> {
        loop {
            let (mut stream, _) = self.listener.accept().await?;
            if matches!(tokio::time::timeout(TOKEN_LIMIT, stream.read_u128()).await, Ok(Ok(token)) if token == self.token)
            {
                return Ok(stream);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn only_a_process_with_the_token_is_accepted() {
        let socket = EngineSocket::new().unwrap();
        for (token, mark) in [(socket.token ^ 1, 1), (socket.token, 2)] {
            let mut client = UnixStream::connect(format!("\0{}", socket.name)).await.unwrap();
            client.write_u128(token).await.unwrap();
            client.write_u8(mark).await.unwrap();
        }
        assert_eq!(socket.accept().await.unwrap().read_u8().await.unwrap(), 2);
    }
}
