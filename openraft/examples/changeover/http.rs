//! JSON over HTTP/1.0, with one request for each connection. It stands in for an application's HTTP library.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

const MESSAGE_BYTES_MAX: u64 = 64 << 20;

pub(crate) async fn post<T: DeserializeOwned>(address: &str, body: impl Serialize) -> io::Result<T> {
    let mut socket = TcpStream::connect(address).await?;
    send(&mut socket, "POST /raft HTTP/1.0", body).await?;
    receive(&mut socket).await
}

pub(crate) async fn serve<T, R, F>(
    address: &str,
    answer: impl Fn(T) -> F + Clone + Send + 'static,
) -> io::Result<JoinHandle<()>>
where
    T: DeserializeOwned + Send,
    R: Serialize + Send,
    F: Future<Output = io::Result<R>> + Send,
{
    let listener = TcpListener::bind(address).await?;
    Ok(tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(async move {
                let request = receive(&mut socket).await?;
                let response = answer(request).await?;
                send(&mut socket, "HTTP/1.0 200 OK", response).await
            });
        }
    }))
}

async fn send(socket: &mut TcpStream, first_line: &str, body: impl Serialize) -> io::Result<()> {
    let body = serde_json::to_string(&body)?;
    socket
        .write_all(format!("{first_line}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
        .await?;
    socket.shutdown().await
}

async fn receive<T: DeserializeOwned>(socket: &mut TcpStream) -> io::Result<T> {
    let mut text = String::new();
    socket.take(MESSAGE_BYTES_MAX).read_to_string(&mut text).await?;
    let (_, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(serde_json::from_str(body)?)
}
