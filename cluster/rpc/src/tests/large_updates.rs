//! Large first updates, from a publisher to the link of its subscriber.

use tokio::{io::DuplexStream, sync::Semaphore, time::timeout};
use tokio_util::task::TaskTracker;
use usher_net::transport::link::FRAGMENT;

use super::*;
use crate::{
    call_connection::SharedLimits,
    frame_outbox::{FrameOutbox, write_outgoing},
    message::SubscribeRequest,
    subscription_publisher::{PublishingContext, SubscriptionPublisher},
};

/// Publishes `content` on a connection of its own. Returns the subscriber's end, which holds next to nothing.
fn publish(limits: &SharedLimits, content: &SubscriptionSnapshot) -> frame::FrameReader<DuplexStream> {
    let (frames, outgoing) = mpsc::channel(64);
    let (output, input) = tokio::io::duplex(1024);
    tokio::spawn(write_outgoing(output, outgoing));
    let outbox = FrameOutbox::new(frames, TaskTracker::new());
    let context = Arc::new(PublishingContext::new(outbox, limits.updates.clone(), limits.transfers.clone()));
    let key = SubscriptionKey::Services;
    let request = SubscribeRequest { waits_for_turn: true, ..key.clone().into() };
    let permit = limits.subscriptions.clone().try_acquire_owned().unwrap();
    let mut publisher = SubscriptionPublisher::new(1, &request, context, Arc::new(Semaphore::new(1)), None, permit);
    let content = content.clone();
    let update =
        SubscriptionUpdate { key, applied_index: 1, restored: 0, since_leader_contact: None, is_whole: false, content };
    tokio::spawn(async move { publisher.run(stream::iter([update]).boxed()).await });
    frame::FrameReader::new(input, wire::ANSWER_LIMIT, frame::MemoryBudget::of_kib(1024), DEADLINE)
}

/// The kind of the frame after the acceptance; `None` if none comes.
async fn first_kind(subscriber: &mut frame::FrameReader<DuplexStream>) -> Option<u8> {
    assert_eq!(subscriber.next().await.unwrap().unwrap().frame.kind, wire::ACCEPTED);
    Some(timeout(Duration::from_secs(2), subscriber.next()).await.ok()?.unwrap().unwrap().frame.kind)
}

#[tokio::test(start_paused = true)]
async fn subscribers_that_stall_hold_few_encoded_lists() {
    let names = Vec::from_iter((0..5000).map(|number| format!("a-service-with-the-number-{number}")));
    let (limits, list) = (SharedLimits::default(), SubscriptionSnapshot::Services(names.iter().collect()));
    let mut subscribers = Vec::from_iter((0..20).map(|_| publish(&limits, &list)));
    let kinds = futures_util::future::join_all(subscribers.iter_mut().map(first_kind)).await;
    assert_eq!(kinds.iter().flatten().count(), 16);
}

#[tokio::test(start_paused = true)]
async fn a_large_service_comes_in_parts() {
    let mut state = CatalogState::default();
    for number in 1..=200 {
        let service = Some(Service { id: number.to_string().into(), name: "web".into(), ..Service::default() });
        let registration =
            Registration { node: "n".into(), address: "192.0.2.1".into(), service, ..Registration::default() };
        state.apply(number, Command::Register(registration), &mut ChangeSet::default()).unwrap();
    }
    let service = state.subscription_snapshot(&SubscriptionKey::service("web"));
    assert_eq!(first_kind(&mut publish(&SharedLimits::default(), &service)).await, Some(FRAGMENT));
}
