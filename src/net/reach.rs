//! The test that the members of a cluster can reach a new node, before that node joins.
//!
//! The new node does not run yet. So its machine listens at the node's future address, and sends a random *token* to
//! every caller. Each member connects, and compares what it receives with the token. This finds closed ports, wrong
//! addresses, and addresses such as 127.0.0.1, which lead each member to its own machine.

use super::address::{LOOKUP_FAILED, NodeAddress};
use super::dial::{connect, other_addresses};
use super::wire::listen;
use futures_util::FutureExt;
use futures_util::future::select_ok;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

/// Time for the lookup, the connection and the token together. The token gets only half of it, so that a program that
/// accepts the connection and stays silent is reported as [`TAKEN`].
const REACH_TIME: Duration = Duration::from_secs(2);

const TAKEN: &str = "another program listens there";

/// Whether this error of [`reaches`] would remain once the new node runs. Other errors may be harmless: if the node's
/// data directory is prepared on another machine, nothing listens at the node's address yet.
///
/// The error is recognised by its words, because members of all releases report it as text.
pub fn is_hopeless(why: &str) -> bool {
    why.contains(TAKEN) || why.contains(LOOKUP_FAILED)
}

/// Listen at this address and send the token to every caller, until the returned value is dropped.
pub async fn answer_at(address: &NodeAddress, token: Uuid) -> io::Result<AbortOnDropHandle<()>> {
    // The members may resolve a host name to IPv4 or to IPv6.
    let with_ipv6 = true;
    let listener = match listen(address.to_listen(), with_ipv6).await {
        // With network address translation, the members use an address that this machine does not have.
        Err(e) if e.kind() == io::ErrorKind::AddrNotAvailable => {
            TcpListener::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()))).await?
        }
        listener => listener?,
    };
    let task = tokio::spawn(async move {
        loop {
            if let Ok((mut stream, _)) = listener.accept().await {
                // If the write fails, the member misses the token, and reports that.
                let _ = stream.write_all(token.as_bytes()).await;
            }
        }
    });
    Ok(AbortOnDropHandle::new(task))
}

pub async fn reaches(address: &NodeAddress, token: Uuid) -> Result<(), String> {
    let attempt = async {
        let address = address.looked_up().await.map_err(|e| e.to_string())?;
        let stream = connect(address).await.map_err(|e| e.to_string())?;
        // The first address of the name may lead to a member's machine, and only another one to the new machine.
        let mut checks = vec![sends(stream, token).boxed()];
        for other in other_addresses(address) {
            checks.push(async move { sends(TcpStream::connect(other).await?, token).await }.boxed());
        }
        let has_token = matches!(timeout(REACH_TIME / 2, select_ok(checks)).await, Ok(Ok(_)));
        if has_token { Ok(()) } else { Err(TAKEN.to_string()) }
    };
    timeout(REACH_TIME, attempt).await.unwrap_or_else(|_| Err("no response".into()))
}

async fn sends(mut stream: TcpStream, token: Uuid) -> io::Result<()> {
    let mut received = [0; 16];
    stream.read_exact(&mut received).await?;
    if received == *token.as_bytes() { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;

    #[tokio::test]
    async fn an_address_is_reached_if_it_sends_the_right_token() {
        let token = Uuid::new_v4();
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress::At(other.local_addr().unwrap());
        assert_eq!(reaches(&address, token).await, Err("another program listens there".into()));

        let reserved = TcpSocket::new_v4().unwrap();
        reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = NodeAddress::At(reserved.local_addr().unwrap());
        assert!(answer_at(&address, token).await.is_err(), "the port is taken");
        assert!(reaches(&address, token).await.unwrap_err().contains("refused"));
        reserved.set_reuseaddr(true).unwrap();
        let _listening = answer_at(&address, token).await.unwrap();
        assert_eq!(reaches(&address, token).await, Ok(()));
        assert!(reaches(&address, Uuid::new_v4()).await.is_err());
    }
}
