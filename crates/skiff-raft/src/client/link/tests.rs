use std::sync::OnceLock;

use skiff_replica::transport::{Hello, Signal};

use super::*;

/// A node that announces its shutdown when it is sent a request, and never responds.
#[derive(Default)]
struct LeavingNode {
    inbox: OnceLock<Inbox>,
    is_queue_full: bool,
    fails_at_farewell: bool,
    farewells: AtomicU32,
}

impl Connection for LeavingNode {
    fn send(&self, sent: Envelope) -> Result<(), NotSent> {
        if let Body::Hello(hello) = sent.body {
            self.farewells.fetch_add(u32::from(hello.farewell), Ordering::Relaxed);
            if hello.farewell && self.fails_at_farewell {
                self.inbox.get().unwrap().tell(Signal::Down("gone".to_owned()));
            }
            return Ok(());
        }
        let feature_level = skiff_replica::FEATURE_LEVEL;
        let hello =
            Hello { cluster: "c".to_owned(), leaving: true, feature_level, ..Hello::default() };
        let announcement = envelope(Body::Hello(Box::new(hello)));
        self.inbox.get().unwrap().tell(Signal::Received(announcement));
        assert_eq!(self.farewells.load(Ordering::Relaxed), 0, "the request is in flight");
        if self.is_queue_full { Err(NotSent::Full) } else { Ok(()) }
    }

    fn listen(&self, to: Inbox) {
        self.inbox.get_or_init(|| to);
    }

    fn close(&self) {}
}

struct Network(Arc<dyn Connection>);

impl Transport for Network {
    fn connect(&self, _: &str) -> Result<Arc<dyn Connection>, TransportError> {
        Ok(Arc::clone(&self.0))
    }
}

fn link_to(node: &Arc<LeavingNode>) -> Arc<Link> {
    let network = Network(Arc::<LeavingNode>::clone(node));
    let on_hello = watch::channel(()).0;
    Link::open(&network, "a", "c", Arc::default(), on_hello, Redials::first()).unwrap()
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

#[tokio::test(start_paused = true)]
async fn a_farewell_follows_a_request_that_times_out() {
    let node = Arc::new(LeavingNode::default());
    let link = link_to(&node);
    assert!(matches!(link.ask(Ask::Status, deadline()).await, Attempt::TimedOut));
    assert_eq!(node.farewells.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_farewell_follows_a_request_that_cannot_be_sent() {
    let node = Arc::new(LeavingNode { is_queue_full: true, ..LeavingNode::default() });
    let link = link_to(&node);
    assert!(matches!(link.ask(Ask::Status, deadline()).await, Attempt::NotSent));
    assert_eq!(node.farewells.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_farewell_follows_a_request_that_is_cancelled() {
    let node = Arc::new(LeavingNode::default());
    let link = link_to(&node);
    let request = link.ask(Ask::Status, deadline());
    assert!(tokio::time::timeout(Duration::from_secs(1), request).await.is_err());
    assert_eq!(node.farewells.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_connection_may_fail_from_within_the_sending_of_the_farewell() {
    let node = Arc::new(LeavingNode { fails_at_farewell: true, ..LeavingNode::default() });
    let link = link_to(&node);
    assert!(matches!(link.ask(Ask::Status, deadline()).await, Attempt::TimedOut));
    assert_eq!(node.farewells.load(Ordering::Relaxed), 1);
}
