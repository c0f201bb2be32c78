//! The Rust listings of docs/guide/clients.md.

#[test]
#[ignore = "a client's process, which another test starts"]
fn call() {
    super::run_as_program(|| {
        use std::time::Duration;

        use hovercraft_sdk::client::{Client, Cluster, Kind, usual_cluster_file};

        let cluster = Cluster::load(&usual_cluster_file())?;
        let builder = Client::builder(&cluster).request_timeout(Duration::from_secs(2));
        let mut client = builder.connect()?;
        client.call(Kind::Write, b"add 5")?;
        println!("{}", client.call(Kind::Read, b"read")?.body.text());
        client.close(Duration::from_secs(2));

        let mut client = Client::builder(&cluster).ordered().connect()?;
        client.submit(Kind::Write, b"place order 7", 1)?;
        client.submit(Kind::Write, b"cancel order 7", 2)?;   // never executed before the order
        while client.open() > 0 {
            for completion in client.poll(Duration::from_secs(1)) {
                println!("request {}: {}", completion.tag, completion.result?.body.text());
            }
        }

        let mut client = Client::builder(&cluster).prefer_read_index().connect()?;
        println!("read index: {}", client.call(Kind::Read, b"read")?.body.text());
        Ok(())
    });
}
