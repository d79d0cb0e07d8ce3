//! HTTP for mocks of an S3 server.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

/// The head and the body of the next request.
pub(super) fn read_request(client: &TcpStream) -> io::Result<(String, Vec<u8>)> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let mut lines = head.lines();
    let length = lines.find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok((head, body))
}

/// Sends an S3 error with these elements, and closes the connection.
pub(super) fn respond(mut client: TcpStream, status: &str, elements: &str) -> io::Result<()> {
    let body = format!("<Error>{elements}</Error>");
    let length = body.len();
    write!(
        client,
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}
