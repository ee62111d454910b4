//! What the loop of a shard has to hear of at once, and hardly ever does. As one stream, of whose sources only those are
//! looked at that have woken it: asking each in every turn would take a dozen locks.

use futures_util::stream::{self, BoxStream, SelectAll, StreamExt as _};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Context;

#[derive(Clone, Copy, Debug)]
pub(super) enum News {
    Shutdown,
    /// Another node is to lead.
    Notice,
    /// This replica has another role.
    Role,
    /// Nobody tells its role any more.
    Stopped,
    /// Nodes have come or gone.
    Members,
    Namespaces,
}

pub(super) fn of<'a>(
    context: &Context,
    tenure: &'a mut consensus::Tenure,
    shutdown: &'a CancellationToken,
) -> SelectAll<BoxStream<'a, News>> {
    stream::select_all([
        stream::once(shutdown.cancelled()).map(|()| News::Shutdown).boxed(),
        changes(context.group.role(), News::Role).chain(stream::iter([News::Stopped])).boxed(),
        stream::once(tenure.notice()).map(|()| News::Notice).boxed(),
        changes(context.router.membership_version(), News::Members),
        changes(context.namespaces.version(), News::Namespaces),
    ])
}

fn changes<T: Send + Sync + 'static>(watched: watch::Receiver<T>, news: News) -> BoxStream<'static, News> {
    stream::unfold(watched, move |mut watched| async move { watched.changed().await.ok().map(|()| (news, watched)) })
        .boxed()
}
