//! Links with keys: which callers are accepted, and the errors of those that are not.

use super::*;
use crate::keys::{BadEntry, LedgerPart, create_authority, invitation_entry, issue, ledger_of, revoke, revoke_serials};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The authorities of two clusters, each with the keys of a node and of a client.
struct KeyFiles {
    root: tempfile::TempDir,
}

impl KeyFiles {
    fn new() -> KeyFiles {
        let root = tempfile::tempdir().unwrap();
        for cluster in ["ours", "theirs"] {
            let authority = root.path().join(cluster);
            create_authority(&authority).unwrap();
            issue(&authority, &authority.join("node"), Role::Node).unwrap();
            issue(&authority, &authority.join("client"), Role::Client).unwrap();
        }
        KeyFiles { root }
    }

    fn at(&self, which: &str) -> PathBuf {
        self.root.path().join(which)
    }

    fn keys(&self, which: &str) -> Keys {
        Keys::load(&self.at(which)).unwrap()
    }

    /// Make the subject of these keys trust another authority in addition to its own.
    fn trust(&self, which: &str, also: &str) {
        let own = self.at(which).join("ca.pem");
        let both = fs::read_to_string(&own).unwrap() + &fs::read_to_string(self.at(also).join("ca.pem")).unwrap();
        fs::write(own, both).unwrap();
    }
}

fn with(keys: Option<Keys>, node: Option<NodeId>) -> Identity {
    Identity { keys, ..identity(node, 1) }
}

async fn server_with(keys: Option<Keys>) -> (SocketAddr, tokio_util::sync::DropGuard) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
    tokio::spawn(Server::run(listener, with(keys, Some(1)), Arc::new(Echo), stop.clone()));
    (address, stop.drop_guard())
}

async fn try_with(own: Identity, address: SocketAddr, purpose: Purpose) -> Result<Message, NetError> {
    Link::new(own, address, Some(1), purpose).call(message(1, b"head", ""), soon()).await
}

fn expect_refused(result: Result<Message, NetError>, why: &str) {
    let error = result.unwrap_err();
    assert!(error.is_failed_handshake() && error.to_string().contains(why), "{error}");
}

#[tokio::test]
async fn a_handshake_uses_the_cheapest_key_exchange() {
    let files = KeyFiles::new();
    let (address, _server) = server_with(Some(files.keys("ours/node"))).await;
    let connector = tokio_rustls::TlsConnector::from(files.keys("ours/client").client_config());
    let stream = connector.connect(Role::Node.server_name(), TcpStream::connect(address).await.unwrap()).await.unwrap();
    let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), tokio_rustls::rustls::NamedGroup::X25519);
}

#[tokio::test]
async fn links_with_keys_are_encrypted() {
    let files = KeyFiles::new();
    let (address, _server) = server_with(Some(files.keys("ours/node"))).await;
    // A proxy records the requests.
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_address = proxy.local_addr().unwrap();
    let recording = tokio::spawn(async move {
        let (mut near, mut far) = (proxy.accept().await.unwrap().0, TcpStream::connect(address).await.unwrap());
        let (mut recorded, mut bytes) = (Vec::new(), vec![0; 64 << 10]);
        let (mut responses, mut requests) = far.split();
        let (mut from, mut to) = near.split();
        let back = tokio::io::copy(&mut responses, &mut to);
        let forth = async {
            while let Ok(count @ 1..) = from.read(&mut bytes).await {
                recorded.extend_from_slice(&bytes[..count]);
                requests.write_all(&bytes[..count]).await.unwrap();
            }
            requests.shutdown().await
        };
        let _ = tokio::join!(back, forth);
        recorded
    });
    let secret = Bytes::from(b"secret file content ".repeat(100_000));
    let peer = Link::new(with(Some(files.keys("ours/node")), Some(2)), proxy_address, Some(1), Purpose::Append);
    let slow = peer.start(message(9, &[200], ""), soon()).await.unwrap();
    let sent = message(1, b"head", secret.clone());
    assert_eq!(peer.call(sent.clone(), soon()).await.unwrap(), sent);
    assert_eq!(slow.await.unwrap().kind, 9);
    drop(peer);
    let recorded = recording.await.unwrap();
    assert!(recorded.len() > secret.len());
    for plain in [&b"secret file"[..], b"head", b"kf"] {
        let at = recorded.windows(plain.len()).position(|window| window == plain);
        // Two bytes can occur by chance, but not at the start.
        assert!(at.is_none() || plain == b"kf" && at != Some(0), "{plain:?} at {at:?}");
    }
    let client = Link::new(with(Some(files.keys("ours/client")), None), address, None, Purpose::Client);
    let sent = message(1, b"head", secret.slice(..1 << 20));
    assert_eq!(client.call(sent.clone(), soon()).await.unwrap(), sent);
}

#[tokio::test]
async fn keys_of_another_cluster_are_refused_by_both_ends() {
    let files = KeyFiles::new();
    let (address, _server) = server_with(Some(files.keys("ours/node"))).await;
    for (which, node, purpose) in [("theirs/node", Some(2), Purpose::Append), ("theirs/client", None, Purpose::Client)]
    {
        // The caller does not trust the server …
        let foreign = || with(Some(files.keys(which)), node);
        expect_refused(try_with(foreign(), address, purpose).await, "not signed by the CA in ca.pem");
        // … and if it does, the server does not trust the caller.
        files.trust(which, "ours");
        expect_refused(try_with(foreign(), address, purpose).await, "it is from another cluster");
    }
    try_with(with(Some(files.keys("ours/node")), Some(2)), address, Purpose::Append).await.unwrap();
}

#[tokio::test]
async fn a_client_certificate_cannot_act_as_a_node() {
    let files = KeyFiles::new();
    let (address, _server) = server_with(Some(files.keys("ours/node"))).await;
    let client = || Some(files.keys("ours/client"));
    for purpose in [Purpose::Control, Purpose::Append, Purpose::Snapshot, Purpose::Client] {
        expect_refused(
            try_with(with(client(), Some(2)), address, purpose).await,
            "its certificate is that of a client",
        );
    }
    expect_refused(try_with(with(client(), None), address, Purpose::Append).await, "a client may not");
    try_with(with(client(), None), address, Purpose::Client).await.unwrap();
    let (not_a_node, _server) = server_with(client()).await;
    expect_refused(
        try_with(with(client(), None), not_a_node, Purpose::Client).await,
        "the certificate is that of a client",
    );
}

#[tokio::test]
async fn if_only_one_end_has_keys_the_error_says_so() {
    let files = KeyFiles::new();
    let keys = || Some(files.keys("ours/node"));
    let ((encrypted, _one), (plain, _other)) = (server_with(keys()).await, server_with(None).await);
    expect_refused(try_with(with(None, Some(2)), encrypted, Purpose::Append).await, "speaks TLS only");
    expect_refused(try_with(with(keys(), Some(2)), plain, Purpose::Append).await, "does not speak TLS");
    assert!(
        send_raw(plain, b"\x16\x03\x01\x02\0\x01 the first bytes of a TLS client ").await.ends_with(b"(--tls DIR)")
    );
    assert!(!send_raw(encrypted, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.starts_with(b"kf"));
    try_with(with(keys(), Some(2)), encrypted, Purpose::Append).await.unwrap();
    try_with(with(None, Some(2)), plain, Purpose::Append).await.unwrap();
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn keys_that_others_could_have_read_or_that_do_not_match_are_refused() {
    let files = KeyFiles::new();
    let refused = |which: &str, why: &[&str]| {
        let error = Keys::load(&files.at(which)).unwrap_err().to_string();
        assert!(why.iter().all(|part| error.contains(part)), "{error}");
    };
    let (node, key) = (files.at("ours/node"), files.at("ours/node/key.pem"));
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600, "when created");
    assert_eq!(fs::metadata(&node).unwrap().permissions().mode() & 0o777, 0o700, "when created");
    for mode in [0o640, 0o604, 0o620, 0o666] {
        set_mode(&key, mode);
        refused("ours/node", &[&key.display().to_string(), &format!("{mode:04o}"), "chmod 600"]);
    }
    set_mode(&key, 0o400);
    assert_eq!(files.keys("ours/node").role(), Role::Node);
    set_mode(&files.at("ours/ca-key.pem"), 0o644);
    let error = issue(&files.at("ours"), &files.at("new"), Role::Node).unwrap_err().to_string();
    assert!(error.contains("ca-key.pem") && error.contains("chmod 600"), "{error}");
    // Existing keys are not overwritten, and files of different keys do not match.
    let error = issue(&files.at("theirs"), &node, Role::Node).unwrap_err().to_string();
    assert!(error.contains("already exists"), "{error}");
    fs::copy(files.at("theirs/node/cert.pem"), node.join("cert.pem")).unwrap();
    refused("ours/node", &["not signed by the CA in ca.pem"]);
    fs::copy(files.at("ours/client/cert.pem"), node.join("cert.pem")).unwrap();
    refused("ours/node", &["cert.pem and key.pem do not match"]);
    fs::write(node.join("cert.pem"), "nothing").unwrap();
    refused("ours/node", &["cert.pem holds no certificate"]);
    fs::remove_file(node.join("ca.pem")).unwrap();
    refused("ours/node", &["cannot read", "ca.pem"]);
    fs::copy(files.at("theirs/ca.pem"), files.at("ours/ca.pem")).unwrap();
    set_mode(&files.at("ours/ca-key.pem"), 0o600);
    let error = issue(&files.at("ours"), &files.at("new"), Role::Node).unwrap_err().to_string();
    assert!(error.contains("not signed by the CA"), "{error}");
    assert!(!files.at("new").exists());
}

/// The forms in which Windows editors save text, and those that copying and pasting produces.
#[test]
fn keys_are_read_in_all_usual_text_encodings() {
    let files = KeyFiles::new();
    let utf16 = |text: &str, number: fn(u16) -> [u8; 2]| -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(number).collect()
    };
    let crlf = |text: &str| text.replace('\n', "\r\n");
    type Save<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let encodings: [(&str, Save); 8] = [
        ("a byte order mark", &|text| format!("\u{feff}{text}").into_bytes()),
        ("CRLF", &|text| crlf(text).into_bytes()),
        ("a byte order mark, blank lines and CRLF", &|text| {
            format!("\u{feff}\r\n \r\n{}\r\n\r\n", crlf(text)).into_bytes()
        }),
        ("no newline at the end", &|text| text.trim_end().into()),
        ("indentation", &|text| text.lines().map(|line| format!("    {line} \t\n")).collect::<String>().into_bytes()),
        ("blank lines between all lines", &|text| text.replace('\n', "\n\n").into_bytes()),
        ("UTF-16, little-endian", &|text| utf16(text, u16::to_le_bytes)),
        ("UTF-16, big-endian", &|text| utf16(&crlf(text), u16::to_be_bytes)),
    ];
    let paths = ["ca.pem", "cert.pem", "key.pem"].map(|file| files.at("ours/node").join(file));
    let texts = paths.each_ref().map(|path| fs::read_to_string(path).unwrap());
    for (how, save) in encodings {
        paths.iter().zip(&texts).for_each(|(path, text)| fs::write(path, save(text)).unwrap());
        let keys = Keys::load(&files.at("ours/node")).unwrap_or_else(|why| panic!("{how}: {why}"));
        assert_eq!(keys.role(), Role::Node);
    }
    // Two authorities in one file, each with a byte order mark.
    fs::write(&paths[0], format!("\u{feff}{0}\u{feff}{0}", texts[0])).unwrap();
    Keys::load(&files.at("ours/node")).unwrap();
}

#[tokio::test]
async fn reloaded_keys_are_used_for_new_connections_and_invalid_ones_are_not() {
    let files = KeyFiles::new();
    let (served, old) = (files.keys("ours/node"), files.keys("ours/client"));
    let (address, _server) = server_with(Some(served.clone())).await;
    let link = Link::new(with(Some(old.clone()), None), address, None, Purpose::Client);
    link.call(message(1, b"", ""), soon()).await.unwrap();

    let put = |from: &str| {
        for file in ["ca.pem", "cert.pem", "key.pem"] {
            fs::copy(files.at(from).join(file), files.at("ours/node").join(file)).unwrap();
        }
    };
    put("theirs/client");
    let why = served.reload().unwrap_err().to_string();
    assert!(why.contains("it is that of a client, not of a node"), "{why}");
    fs::write(files.at("ours/node/cert.pem"), "half a fi").unwrap();
    assert!(served.reload().unwrap_err().to_string().contains("cert.pem holds no certificate"));
    try_with(with(Some(old.clone()), None), address, Purpose::Client).await.unwrap();

    put("theirs/node");
    served.reload().unwrap();
    assert!(link.call(message(1, b"", ""), soon()).await.is_err(), "its authority is no longer accepted");
    expect_refused(try_with(with(Some(old), None), address, Purpose::Client).await, "not signed by the CA in ca.pem");
    try_with(with(Some(files.keys("theirs/client")), None), address, Purpose::Client).await.unwrap();
}

#[tokio::test]
async fn a_revoked_key_is_refused_and_its_connections_end() {
    let files = KeyFiles::new();
    let issue = |which: &str, role| issue(&files.at("ours"), &files.at(which), role).unwrap();
    issue("ours/stolen", Role::Client);
    issue("ours/peer", Role::Node);
    let served = files.keys("ours/node");
    let (address, _server) = server_with(Some(served.clone())).await;
    let client = |which: &str| Link::new(with(Some(files.keys(which)), None), address, None, Purpose::Client);
    let peer = Link::new(with(Some(files.keys("ours/peer")), Some(2)), address, Some(1), Purpose::Append);
    let (good, stolen) = (client("ours/client"), client("ours/stolen"));
    for link in [&good, &stolen, &peer] {
        link.call(message(1, b"", ""), soon()).await.unwrap();
    }
    let waiting = stolen.start(message(12, b"", ""), soon()).await.unwrap();

    let (list, count) = revoke(&files.at("ours"), &[files.at("ours/stolen"), files.at("ours/peer/cert.pem")]).unwrap();
    assert_eq!(count, 2);
    fs::copy(&list, files.at("ours/node/revoked.pem")).unwrap();
    served.reload().unwrap();
    let ended = waiting.await.unwrap_err();
    assert!(matches!(ended, NetError::Broken { .. }), "{ended}");
    for link in [&stolen, &peer] {
        // The first call may still find the old connection.
        let mut refused = link.call(message(1, b"", ""), soon()).await;
        while matches!(refused, Err(NetError::Broken { .. })) {
            refused = link.call(message(1, b"", ""), soon()).await;
        }
        expect_refused(refused, "the caller's key was revoked");
    }
    good.call(message(1, b"", ""), soon()).await.unwrap();

    // New keys know the list. A node with a revoked key is refused too, and ends its use of one.
    issue("ours/later", Role::Client);
    try_with(with(Some(files.keys("ours/later")), None), address, Purpose::Client).await.unwrap();
    let (thief, _server) = server_with(Some(files.keys("ours/peer"))).await;
    expect_refused(
        try_with(with(Some(files.keys("ours/later")), None), thief, Purpose::Client).await,
        "the certificate of this node was revoked",
    );
    let other = files.keys("ours/client");
    let link = Link::new(with(Some(other.clone()), None), thief, None, Purpose::Client);
    let waiting = link.start(message(12, b"", ""), soon()).await.unwrap();
    fs::copy(&list, files.at("ours/client/revoked.pem")).unwrap();
    other.reload().unwrap();
    assert!(waiting.await.unwrap_err().to_string().contains("was revoked"));
    fs::copy(&list, files.at("ours/stolen/revoked.pem")).unwrap();
    assert!(Keys::load(&files.at("ours/stolen")).unwrap_err().to_string().contains("it was revoked"));
}

#[test]
fn a_list_of_revoked_keys_is_complete_and_of_a_trusted_authority_or_refused() {
    let files = KeyFiles::new();
    let (ours, theirs) = (files.at("ours"), files.at("theirs"));
    revoke(&theirs, &[theirs.join("client")]).unwrap();
    revoke(&ours, &[ours.join("client")]).unwrap();
    let list = fs::read(ours.join("revoked.pem")).unwrap();
    let foreign = fs::read(theirs.join("revoked.pem")).unwrap();
    let (keys, copy) = (files.keys("ours/node"), files.at("ours/node/revoked.pem"));
    fs::write(&copy, &list).unwrap();
    keys.reload().unwrap();
    let mut flipped = list.clone();
    flipped[150] = if flipped[150] == b'A' { b'B' } else { b'A' };
    let cut = [&list[..], &list[..20]].concat();
    for (text, why) in [
        (&b""[..], "damaged or incomplete"),
        (b"not a list", "damaged or incomplete"),
        (&list[..list.len() / 2], "damaged or incomplete"),
        (&cut, "damaged or incomplete"),
        (&flipped, "damaged, or not signed"),
        (&foreign, "not signed by the CA in ca.pem"),
        (&[&list[..], &foreign].concat(), "not signed by the CA in ca.pem"),
    ] {
        fs::write(&copy, text).unwrap();
        let error = keys.reload().unwrap_err().to_string();
        assert!(error.contains(why) && error.contains("revoked.pem"), "{error}");
        assert!(Keys::load(&files.at("ours/node")).is_err(), "a node must not start without the list");
    }
    fs::remove_file(&copy).unwrap();
    fs::create_dir(&copy).unwrap();
    assert!(keys.reload().unwrap_err().to_string().contains("revoked.pem"), "unreadable");
    fs::remove_dir(&copy).unwrap();
    keys.reload().unwrap();

    // While an authority is being replaced, both lists are valid. All authorities have the same name.
    files.trust("ours/node", "theirs");
    fs::write(&copy, [&list[..], &foreign].concat()).unwrap();
    keys.reload().unwrap();
    fs::write(&copy, &list).unwrap();
    keys.reload().unwrap();

    // Nothing is revoked with a foreign certificate, or on top of a damaged list.
    let error = revoke(&ours, &[ours.join("node"), theirs.join("node")]).unwrap_err().to_string();
    assert!(error.contains("theirs/node/cert.pem") && error.contains("not signed by the CA"), "{error}");
    assert_eq!(fs::read(ours.join("revoked.pem")).unwrap(), list);
    fs::write(ours.join("revoked.pem"), &flipped).unwrap();
    assert!(revoke(&ours, &[ours.join("node")]).is_err());
}

/// Their authority may not sign revocation lists, according to its certificate.
#[test]
fn keys_of_the_first_release_are_valid_and_can_be_revoked() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/keys");
    let root = tempfile::tempdir().unwrap();
    let (authority, node) = (root.path().join("authority"), root.path().join("node"));
    for (from, to) in
        [("authority/ca.pem", "authority"), ("authority/ca-key.pem", "authority"), ("authority/ca.pem", "node")]
            .into_iter()
            .chain([("node/cert.pem", "node"), ("node/key.pem", "node")])
    {
        let to = root.path().join(to).join(Path::new(from).file_name().unwrap());
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(fixture.join(from), &to).unwrap();
        set_mode(&to, 0o600);
    }
    let keys = Keys::load(&node).unwrap();
    let (list, _) = revoke(&authority, std::slice::from_ref(&node)).unwrap();
    keys.reload().unwrap();
    fs::copy(list, node.join("revoked.pem")).unwrap();
    assert!(Keys::load(&node).unwrap_err().to_string().contains("it was revoked"));
}

#[test]
fn a_ledger_takes_only_what_a_trusted_authority_has_signed() {
    let files = KeyFiles::new();
    let (keys, victim) = (files.keys("ours/node"), files.keys("ours/client").serial());
    let theirs = files.at("theirs");
    revoke_serials(&theirs, std::slice::from_ref(&victim), &keys.ledger()).unwrap();
    let list = ledger_of(&theirs).unwrap().entries(LedgerPart::All).remove(0);
    let named = |name, keys: &str| invitation_entry(name, &files.at(keys).join("cert.pem"), true).unwrap();
    assert_eq!(keys.learn(list.clone()), Err(BadEntry::Untrusted));
    assert_eq!(keys.learn(named("stranger", "theirs/client")), Err(BadEntry::Untrusted));
    keys.learn(named("first", "ours/client")).unwrap();
    keys.learn(named("second", "ours/client")).unwrap();
    assert_eq!(keys.ledger().entries(LedgerPart::All), [named("first", "ours/client")]);

    // The thief of a former authority keeps nobody out.
    files.trust("ours/node", "theirs");
    keys.reload().unwrap();
    keys.learn(list).unwrap();
    assert!(keys.ledger().is_revoked(&victim));
    fs::copy(files.at("ours/ca.pem"), files.at("ours/node/ca.pem")).unwrap();
    keys.reload().unwrap();
    assert!(!keys.ledger().is_revoked(&victim));
}

#[test]
fn a_ledger_of_format_1_is_read() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/keys");
    let files = KeyFiles::new();
    files.trust("ours/node", fixture.join("authority").to_str().unwrap());
    let keys = files.keys("ours/node");
    keys.keep_ledger_in(&fixture.join("ledger-1")).unwrap();
    let ledger = keys.ledger();
    let invited = ledger.invited().map(|key| (&*key.invitation.name, ledger.is_revoked(&key.subject.serial)));
    assert_eq!(invited.collect::<Vec<_>>(), [("sold", true)]);
    assert_eq!(ledger.keys_of_nodes().map(|(_, node)| node).collect::<Vec<_>>(), ["127.0.0.1:7700"]);
}
