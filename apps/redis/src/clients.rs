//! The `CLIENT` commands that concern other connections.

use redis_machine::resp;

use crate::connection::{Connection, Connections};

impl Connection {
    fn describe(&self) -> String {
        let ([peer, own], talk) = (&self.addresses, &self.conversation);
        let (age, input, output) = (
            self.since.elapsed().as_secs(),
            self.input.waiting(),
            talk.output.len() - self.written,
        );
        format!(
            "id={} addr={peer} laddr={own} age={age} qbuf={input} obl={output} {}\n",
            talk.id,
            talk.describe()
        )
    }

    /// Whether the client matches a filter of `CLIENT LIST` or `CLIENT KILL`. `None` if the filter is invalid.
    fn is(&self, filter: &[&str], asker: u64) -> Option<bool> {
        let talk = &self.conversation;
        Some(match *filter {
            ["id", ref ids @ ..] => ids
                .iter()
                .map(|id| id.parse().ok())
                .collect::<Option<Vec<u64>>>()?
                .contains(&talk.id),
            ["addr", address] => self.addresses[0] == address,
            ["laddr", address] => self.addresses[1] == address,
            ["type", "normal"] => !talk.is_subscribed,
            ["type", "pubsub"] => talk.is_subscribed,
            ["type", "master" | "replica" | "slave"] => false,
            ["skipme", "yes"] => talk.id != asker,
            ["user", "default"] | ["skipme", "no"] | [] => true,
            _ => return None,
        })
    }
}

/// Handles `CLIENT INFO`, `LIST` or `KILL` for this proxy's clients. Returns the killed clients.
pub(crate) fn answer(all: &mut Connections, asker: u64, question: &[String]) -> Vec<u64> {
    let (words, own): (Vec<&str>, _) =
        (question.iter().map(String::as_str).collect(), asker.to_string());
    let filters: Vec<Vec<&str>> = match words[..] {
        ["info"] => vec![vec!["id", &own]],
        ["kill", address] => vec![vec!["addr", address]],
        ["kill", ref pairs @ ..] => {
            let skips = (!pairs.contains(&"skipme")).then(|| vec!["skipme", "yes"]);
            pairs.chunks(2).map(<[_]>::to_vec).chain(skips).collect()
        }
        _ => vec![words[1..].to_vec()],
    };
    let is_taken = |one: &Connection| {
        !one.conversation.is_over
            && filters.iter().all(|filter| one.is(filter, asker) == Some(true))
    };
    let mut taken: Vec<u64> =
        all.iter().filter(|(_, one)| is_taken(one)).map(|(id, _)| *id).collect();
    taken.sort_unstable();
    let list: String = taken.iter().map(|id| all[id].describe()).collect();
    let Some(own) = all.get_mut(&asker) else { return Vec::new() };
    let is_wrong = filters.iter().any(|filter| own.is(filter, asker).is_none());
    let out =
        if own.conversation.is_muted { &mut Vec::new() } else { &mut own.conversation.output };
    match words[..] {
        _ if is_wrong => resp::put_error(out, "ERR syntax error"),
        ["kill", _] if taken.is_empty() => resp::put_error(out, "ERR No such client"),
        ["kill", _] => out.extend_from_slice(resp::OK),
        ["kill", ..] => resp::put_number(out, b':', taken.len()),
        _ => {
            resp::put_text(out, &list, own.conversation.resp3);
            taken.clear();
        }
    }
    for (id, one) in all.iter_mut().filter(|(id, _)| taken.binary_search(id).is_ok()) {
        (one.is_deaf, one.conversation.is_over) = (*id != asker, true);
    }
    taken
}
