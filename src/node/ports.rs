//! Binds the TCP ports of a node that starts, and refuses addresses that would expose it without encryption.

use super::exit::ExitError;
use super::identity::DataDirectory;
use super::moved;
use super::options::NodeOptions;
use keelfs_net::NodeAddress;
use std::io::ErrorKind;
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// The address for peers and clients. Fails if other machines could connect without encryption, also to the cs733 port.
fn listen_address(directory: &DataDirectory, options: &NodeOptions) -> Result<SocketAddr, ExitError> {
    let address = options.listen.or_else(|| directory.address().map(NodeAddress::to_listen));
    let address = address.ok_or_else(|| ExitError::setup("no address to listen at: give --listen"))?;
    let needs_encryption = |address: &SocketAddr| !address.ip().is_loopback() && !options.insecure_no_tls;
    if needs_encryption(&address) && options.keys.is_none() {
        let advice = "give the node a certificate with --tls (see `keelfs keys --help`), use a loopback address";
        return Err(unencrypted(address, advice));
    }
    if let Some(cs733) = options.cs733_listen.filter(needs_encryption) {
        return Err(unencrypted(cs733, "the cs733 protocol has no encryption: use a loopback address"));
    }
    Ok(address)
}

fn unencrypted(address: SocketAddr, advice: &str) -> ExitError {
    ExitError::setup(format!(
        "cannot listen at {address}: other machines can reach it, and nothing would be encrypted or authenticated; \
         {advice}, or give --insecure-no-tls on a network that you trust"
    ))
}

/// Listen at the address of the node. If this fails, the node may have been [moved] while it was down. Then ask the
/// other members for the new address, listen there, and record it.
pub(super) async fn listen(
    directory: &mut DataDirectory,
    options: &NodeOptions,
) -> Result<(SocketAddr, TcpListener), ExitError> {
    let address = listen_address(directory, options)?;
    let bind_error = match bind_for_peers(address, directory, options).await {
        Ok(listener) => return Ok((address, listener)),
        Err(error) if options.listen.is_some() => return Err(error),
        Err(error) => error,
    };

    let Some(node_address) = moved::new_address(directory, options.keys.as_ref()).await else { return Err(bind_error) };
    let moved = directory.moved_to(node_address.clone());
    let new_address = listen_address(&moved, options)?;
    let listener = bind_for_peers(new_address, &moved, options).await?;
    directory.record_move(node_address)?;
    Ok((new_address, listener))
}

async fn bind_for_peers(
    address: SocketAddr,
    directory: &DataDirectory,
    options: &NodeOptions,
) -> Result<TcpListener, ExitError> {
    // An address from `--listen` is used exactly as given. But if the members know this node by a host name, they may
    // resolve that name to an IPv6 address, so the node may have to listen on IPv6 addresses too.
    let with_ipv6 = match (options.listen, directory.address()) {
        (None, Some(member_address)) => member_address.needs_ipv6(options.keys.is_some()).await,
        _ => false,
    };
    bind(address, with_ipv6, "peers and clients", directory).await
}

/// Listen at `address`. If that is 0.0.0.0, `with_ipv6` adds all IPv6 addresses. `purpose` and `directory` only serve
/// the error message.
pub(super) async fn bind(
    address: SocketAddr,
    with_ipv6: bool,
    purpose: &str,
    directory: &DataDirectory,
) -> Result<TcpListener, ExitError> {
    keelfs_net::listen(address, with_ipv6).await.map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::AddrInUse => "; `ss -ltnp` shows the program that uses this port",
            _ => "",
        };
        let data = directory.path.display();
        let node = directory.node;
        ExitError::failed(format!(
            "cannot listen for {purpose} at {address}: {error}. {data} holds node {node}: is it the right directory?{advice}"
        ))
    })
}
