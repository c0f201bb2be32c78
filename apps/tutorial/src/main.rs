//! A node of the ticket service.

fn main() -> std::process::ExitCode {
    hovercraft_sdk::node::Node::of::<tickets::Tickets>().run()
}
