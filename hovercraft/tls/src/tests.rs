use core::time::Duration;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

use hovercraft_types::keys::{ClusterKeys, Encryption, MacKey};
use rustls::sign::CertifiedKey;
use rustls::{Error, ServerConnection};

use crate::identity::{HKDF_OFFER, client, earlier_identity_of, identity_of, name_of, presenting};
use crate::*;

const SECRET: &[u8] = b"a secret request";

type Derive = fn(&MacKey) -> Result<CertifiedKey, Error>;

const FORMS: [Derive; 2] = [identity_of, earlier_identity_of];

fn key(byte: u8) -> MacKey {
    ClusterKeys::listed(Some([byte; 32]), None, Encryption::Preferred).first_mac()
}

fn node(keys: &[u8], is_incomplete: bool) -> Identities {
    Identities { keys: keys.iter().copied().map(key).collect(), is_incomplete, certificate: None }
}

/// What a client with key 1 reads, after it has sent [`SECRET`] to `server`.
fn answer_of(server: impl FnOnce(Stream) + Send) -> io::Result<Vec<u8>> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| server(listener.accept().unwrap().0.into()));
        let (mut stream, mut answer) = (Stream::client(socket, Some(&key(1)))?, Vec::new());
        stream.write_all(SECRET)?;
        stream.read_to_end(&mut answer).map(|_| answer)
    })
}

fn refusal_of(server: impl FnOnce(Stream) + Send) -> Option<Refusal> {
    Refusal::of(&answer_of(server).unwrap_err())
}

fn serve(stream: &mut Stream, answer: &[u8]) {
    Hello::default().read(stream, || node(&[2, 1], false)).unwrap();
    let mut request = [0; SECRET.len()];
    stream.read_exact(&mut request).unwrap();
    assert_eq!(request, SECRET);
    stream.write_all(answer).and_then(|()| stream.flush()).unwrap();
}

#[test]
fn t4_only_a_finished_stream_has_an_end() {
    let long = Vec::from_iter((0..=255).cycle().take(300_000));
    let finished = answer_of(|mut stream| {
        serve(&mut stream, &long);
        stream.finish().unwrap();
    });
    assert!(finished.unwrap() == long);
    let cut = answer_of(|mut stream| serve(&mut stream, &long));
    assert_eq!(cut.unwrap_err().kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn a_client_learns_why_a_node_has_refused_it() {
    for (identities, refusal) in [
        (node(&[2], false), Refusal::UnknownKey),
        (node(&[2], true), Refusal::KeysNotLearned),
        (node(&[], false), Refusal::NoIdentity),
    ] {
        let server = |mut stream| {
            let error = Hello::default().read(&mut stream, || identities).unwrap_err();
            assert_eq!(Refusal::of(&error), Some(refusal));
        };
        assert_eq!(refusal_of(server), Some(refusal));
    }
}

#[test]
fn t1_a_server_without_tls_never_sees_the_request() {
    let server = |mut stream: Stream| {
        let mut received = Vec::new();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        stream.read_to_end(&mut received).unwrap();
        assert!(begins_handshake(received[0]));
        assert!(!received.windows(SECRET.len()).any(|bytes| bytes == SECRET));
    };
    assert_eq!(refusal_of(server), Some(Refusal::NotTls));
}

#[test]
fn t2_the_holder_of_another_key_cannot_impersonate_a_node() {
    let forgeries = FORMS.map(|derive| {
        let [wanted, own] = [1, 2].map(|byte| derive(&key(byte)).unwrap());
        // The public key is no secret, so an impostor can also present the right one.
        [own.clone(), CertifiedKey::new(wanted.cert, own.key)]
    });
    for identity in forgeries.into_iter().flatten() {
        let server = |mut stream: Stream| {
            let connection = ServerConnection::new(presenting(identity).unwrap()).unwrap();
            stream.start_tls(connection.into()).unwrap();
            stream.read(&mut [0; 64]).unwrap_err();
        };
        assert_eq!(refusal_of(server), Some(Refusal::Impostor));
    }
}

#[test]
fn t5_a_client_accepts_a_node_that_ignores_its_offer() {
    let answer = answer_of(|mut stream| {
        let config = presenting(earlier_identity_of(&key(1)).unwrap()).unwrap();
        stream.start_tls(ServerConnection::new(config).unwrap().into()).unwrap();
        stream.read_exact(&mut [0; SECRET.len()]).unwrap();
        stream.write_all(b"ok").and_then(|()| stream.finish()).unwrap();
    });
    assert_eq!(answer.unwrap(), b"ok");
}

#[test]
fn t5_the_offer_selects_the_identity() {
    for (offers, derive) in [&[HKDF_OFFER][..], &[]].into_iter().zip(FORMS) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut connection = client(&key(1), offers).unwrap();
        thread::scope(|scope| {
            scope.spawn(|| serve(&mut listener.accept().unwrap().0.into(), b""));
            let mut stream = rustls::Stream::new(&mut connection, &mut socket);
            stream.write_all(SECRET).and_then(|()| stream.flush()).unwrap();
        });
        assert_eq!(connection.peer_certificates().unwrap(), derive(&key(1)).unwrap().cert);
    }
}

#[test]
fn a_key_that_does_not_encrypt_uses_clear_text() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let none = ClusterKeys::listed(None, Some(Some([1; 32])), Encryption::Preferred).first_mac();
    for (key, is_encrypted) in [(MacKey::derive(&[1; 32]), false), (none, false), (key(1), true)] {
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert_eq!(Stream::client(socket, Some(&key)).unwrap().is_encrypted(), is_encrypted);
    }
}

/// Programs of different releases must derive the same.
#[test]
fn the_name_and_the_identity_of_a_key_are_fixed() {
    let [current, public] = FORMS.map(|derive| {
        let public = derive(&key(1)).unwrap().cert.remove(0);
        public.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
    });
    assert_eq!(name_of(&key(1)), "k3cc062265db132e0ad26bd5dcc1470be.hovercraft.invalid");
    let released = "a6833cdce871ad3fe67c877b72b33114ea7a5993be7fd45802f6d825f0df47a6";
    assert_eq!(public, format!("302a300506032b6570032100{released}"));
    // From the Python package `cryptography`.
    let from_hkdf = "7180f6b20d3ce3110916152f0c7f4e63b3ac2210f49f603ec76adb364860cdec";
    assert_eq!(current, format!("302a300506032b6570032100{from_hkdf}"));
}

#[test]
fn a_part_of_a_record_counts_as_received() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let mut client = Stream::client(socket, Some(&key(1))).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    server.write_all(&[22, 3, 3]).unwrap();
    assert_eq!(client.read_once(&mut [0; 8]).unwrap(), None);
    assert_eq!(client.record_bytes_received(), 3);
}
