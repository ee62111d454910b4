//! What the metadata of a call say of its client. Read when the call arrives: they are not kept while it waits.

use api::Error;
use base::Sight;
use http::HeaderMap;

use crate::{handlers, header, version};

pub(crate) struct Client {
    pub(crate) sight: Sight,
    /// It finds the next run of a chain by itself, whatever the event that names it.
    pub(crate) follows_next_run: bool,
    /// Why its version and ours do not go together. Other faults of the call are told first.
    pub(crate) refusal: Option<Box<Error>>,
}

impl Client {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        Self {
            sight: sight(name(headers).unwrap_or_default()),
            follows_next_run: handlers::follows_next_run(headers),
            refusal: version::check(headers).err().map(Box::new),
        }
    }
}

pub(crate) fn name(headers: &HeaderMap) -> Option<&str> {
    headers.get(&header::CLIENT_NAME).and_then(|name| name.to_str().ok())
}

fn sight(client_name: &str) -> Sight {
    match client_name {
        "temporal-cli" | "temporal-ui" => Sight::WrittenEvents,
        // Built on sdk-core, whose workers would keep a task that they have read for a query. RFD 46.
        "temporal-python" | "temporal-typescript" | "temporal-dotnet" | "temporal-ruby" | "temporal-rust" => {
            Sight::WrittenTasks
        }
        _ => Sight::Everything,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_client_is_shown_depends_on_its_name() {
        let of = |name: &str| {
            Client::of(&HeaderMap::from_iter([(header::CLIENT_NAME.clone(), name.parse().unwrap())])).sight
        };
        assert_eq!(["temporal-cli", "temporal-ui"].map(of), [Sight::WrittenEvents; 2]);
        let of_core = ["temporal-python", "temporal-typescript", "temporal-dotnet", "temporal-ruby", "temporal-rust"];
        assert_eq!(of_core.map(of), [Sight::WrittenTasks; 5]);
        assert_eq!(["temporal-go", "temporal-java", "temporal-php-2"].map(of), [Sight::Everything; 3]);
        assert_eq!(Client::of(&HeaderMap::new()).sight, Sight::Everything);
    }
}
