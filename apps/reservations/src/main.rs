//! A node of the reservation service.

fn main() -> std::process::ExitCode {
    hovercraft_sdk::node::Node::of::<reservations::Reservations>().run()
}
