//! Asks whoever is here to go to another node: connections close once their calls are
//! answered, long polls end early. Who comes back after that is served.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct Parting {
    guests: Notify,
    is_for_good: AtomicBool,
}

impl Parting {
    /// Ready once those are asked to go who were here at the time of this call.
    pub(crate) fn asked(&self) -> impl Future<Output = ()> {
        let asked = self.guests.notified();
        let is_for_good = self.is_for_good.load(Ordering::SeqCst);
        async move {
            if !is_for_good {
                asked.await;
            }
        }
    }

    /// Asks all who are here, and nobody who comes later.
    pub(crate) fn ask(&self) {
        self.guests.notify_waiters();
    }

    /// Asks all who are here, and everybody who still comes.
    pub(crate) fn ask_for_good(&self) {
        self.is_for_good.store(true, Ordering::SeqCst);
        self.ask();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn who_comes_later_may_stay_until_the_end() {
        let parting = Parting::default();
        let early = parting.asked();
        parting.ask();
        let mut late = pin!(parting.asked());
        assert_eq!((early.now_or_never(), late.as_mut().now_or_never()), (Some(()), None));
        parting.ask_for_good();
        assert_eq!((late.now_or_never(), parting.asked().now_or_never()), (Some(()), Some(())));
    }
}
