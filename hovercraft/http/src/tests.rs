use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::thread;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `client` against a server that sends these fragments and closes the connection.
fn served<T>(fragments: &[&[u8]], client: impl FnOnce(Request<'_>) -> T) -> T {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            assert_eq!(head[0], "GET /status HTTP/1.1");
            assert!(head.contains(&"Name: value".to_owned()), "{head:?}");
            for fragment in fragments {
                // The client may have given up already.
                let _ = stream.write_all(fragment);
                thread::sleep(Duration::from_millis(5));
            }
        });
        client(Request::new(address, "GET", "/status", TIMEOUT).headers(&[("Name", "value")]))
    })
}

fn error_of(response: &[u8]) -> String {
    served(&[response], |request| request.body_max(16).send()).unwrap_err().to_string()
}

#[test]
fn a_response_may_arrive_in_fragments() {
    let fragments: [&[u8]; 4] =
        [b"HTTP/1.1 2", b"00 OK\r\ncontent-length: 2\r\nAudit-Last:  7 \r\n\r", b"\nh", b"i"];
    let response = served(&fragments, |request| request.send()).unwrap();
    assert_eq!((response.body.as_slice(), response.header("audit-last")), (&b"hi"[..], Some("7")));
}

#[test]
fn bad_responses_are_errors() {
    let long = format!("HTTP/1.1 200 OK\r\nName: {}\r\n\r\n", "x".repeat(HEAD_MAX));
    for (response, error) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nhi", "received 2 of 3 bytes"),
        ("HTTP/1.1 404 Not Found\r\n\r\nno such path\n", "status 404: no such path"),
        ("HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n", "is not a number"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", "is not supported"),
        ("HTTP/1.1 200 OK\r\n\r\nseventeen bytes..", "the body is too long"),
        ("HTTP/1.1 200 OK\r\n", "the headers are incomplete"),
        ("nonsense", "not HTTP/1.1"),
        (&long, "the headers are too long"),
    ] {
        let text = error_of(response.as_bytes());
        assert!(text.ends_with(error), "{text}");
    }
}

#[test]
fn only_a_successful_body_is_streamed_and_it_has_no_limit() {
    let mut out = Vec::new();
    let refused = served(&[b"HTTP/1.1 409 Conflict\r\n\r\nno"], |it| it.send_into(&mut out));
    assert!(matches!(refused, Err(Error::Status { status: 409, .. })), "{refused:?}");
    let fragments: [&[u8]; 2] = [b"HTTP/1.1 200 OK\r\n\r\nto the", b" end"];
    served(&fragments, |request| request.body_max(1).send_into(&mut out)).unwrap();
    assert_eq!(out, b"to the end");
}

#[test]
fn a_silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let request =
        Request::new(listener.local_addr().unwrap(), "GET", "/", Duration::from_secs(600));
    let short = Duration::from_millis(20);
    for request in [request.clone().read_timeout(short), request.deadline(Instant::now() + short)] {
        let error = request.send().unwrap_err();
        assert!(matches!(&error, Error::Io(io) if io.kind() == ErrorKind::TimedOut), "{error}");
    }
}

#[test]
fn a_response_may_pause_only_while_the_server_responds_to_probes() {
    for responds in [true, false] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request = Request::new(listener.local_addr().unwrap(), "POST", "/slow", TIMEOUT);
        let request = request.read_timeout(Duration::from_millis(20));
        let accept = |first_line: &str| {
            let (stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            assert_eq!(Vec::from_iter(lines.take_while(|it| !it.is_empty()))[0], first_line);
            stream
        };
        thread::scope(|scope| {
            let client = scope.spawn(|| request.wait_while_responding("/status").send());
            let mut slow = accept("POST /slow HTTP/1.1");
            let mut probe = accept("GET /status HTTP/1.1");
            slow.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            drop(slow);
            if responds {
                probe.write_all(b"HTTP/1.1 503 Busy\r\n\r\n").unwrap();
            }
            drop(probe);
            assert_eq!(client.join().unwrap().is_ok(), responds);
        });
    }
}
