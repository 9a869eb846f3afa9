//! Three things that Relais's actors need and a plain actix address lacks: it stays valid across restarts of its actor, it reports
//! how many messages are waiting, and it lets a handler reply later without spawning a task.

use actix::dev::channel::{self, AddressReceiver};
use actix::dev::{MessageResponse, OneshotSender};
use actix::prelude::*;
use parking_lot::Mutex;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Tells actix not to limit a mailbox. Some messages must never be dropped, so senders apply back-pressure using the depth.
const UNBOUNDED: usize = 0;

/// An actor's address. Messages that are sent while no actor is running wait for the next one.
pub struct Mailbox<A: Actor> {
    channel: Mutex<Channel<A>>,
    /// Each waiting message holds a clone, so the count stays right even if a dying actor drops its messages.
    waiting: Arc<()>,
}

struct Channel<A: Actor> {
    address: Addr<A>,
    /// The receiving end, until an actor takes it.
    receiver: Option<AddressReceiver<A>>,
}

impl<A: Actor> Channel<A> {
    fn open() -> Self {
        let (sender, receiver) = channel::channel(UNBOUNDED);
        Self { address: Addr::new(sender), receiver: Some(receiver) }
    }
}

impl<A: Actor> Default for Mailbox<A> {
    fn default() -> Self {
        Self { channel: Mutex::new(Channel::open()), waiting: Arc::default() }
    }
}

impl<A: Actor<Context = Context<A>>> Mailbox<A> {
    /// Starts an actor on the current arbiter, and hands it this mailbox.
    pub fn start(&self, actor: A) {
        let mut channel = self.channel.lock();
        let receiver = loop {
            match channel.receiver.take() {
                Some(receiver) => break receiver,
                None => *channel = Channel::open(),
            }
        };
        Context::with_receiver(receiver).run(actor);
    }

    /// Sends a message without waiting for a reply.
    pub fn tell<M>(&self, message: M)
    where
        M: Message<Result = ()> + Send + 'static,
        A: Handler<Queued<M>>,
    {
        self.enqueue(message, None);
    }

    /// Sends a message and waits for the reply. Returns `None` if the actor died before replying.
    pub async fn request<M>(&self, message: M) -> Option<M::Result>
    where
        M: Message<Result: Send> + Send + 'static,
        A: Handler<Queued<M>>,
    {
        let (sender, reply) = oneshot::channel();
        self.enqueue(message, Some(sender));
        reply.await.ok()
    }

    /// Returns the number of messages that haven't been handled yet.
    #[must_use]
    pub fn depth(&self) -> usize {
        Arc::strong_count(&self.waiting) - 1
    }

    fn enqueue<M>(&self, message: M, reply: Option<OneshotSender<M::Result>>)
    where
        M: Message<Result: Send> + Send + 'static,
        A: Handler<Queued<M>>,
    {
        let mut channel = self.channel.lock();
        if !channel.address.connected() {
            *channel = Channel::open();
        }
        channel.address.do_send(Queued { message, reply, counted: self.waiting.clone() });
    }
}

/// A message in a [`Mailbox`]. An actor handles all of them in one generic handler, which calls [`Queued::deliver`].
pub struct Queued<M: Message> {
    message: M,
    reply: Option<OneshotSender<M::Result>>,
    counted: Arc<()>,
}

impl<M: Message> Message for Queued<M> {
    type Result = ();
}

impl<M: Message> Queued<M> {
    /// Calls the actor's handler for the message.
    pub fn deliver<A: Handler<M>>(self, actor: &mut A, ctx: &mut A::Context) {
        drop(self.counted);
        // actix polls an actor once more while a panic drops it. A second panic at that point would abort the process.
        if !std::thread::panicking() {
            actor.handle(self.message, ctx).handle(ctx, self.reply);
        }
    }
}

/// What a handler returns if it replies through a [`Responder`].
pub struct Deferred<T>(Rc<Cell<Slot<T>>>);

/// Sends the reply to a request, either during its handler or at any later time.
pub struct Responder<T>(Rc<Cell<Slot<T>>>);

/// Holds whichever comes first: the reply, or the channel to send it on, which actix only provides after the handler returns.
enum Slot<T> {
    Empty,
    Reply(T),
    Channel(OneshotSender<T>),
}

/// Returns the value for a handler to return, and the responder for it to keep.
#[must_use]
pub fn defer<T>() -> (Deferred<T>, Responder<T>) {
    let slot = Rc::new(Cell::new(Slot::Empty));
    (Deferred(slot.clone()), Responder(slot))
}

impl<T> Responder<T> {
    /// Sends the reply. Returns it if the requester has stopped waiting.
    pub fn send(self, reply: T) -> Option<T> {
        if let Slot::Channel(channel) = self.0.replace(Slot::Empty) {
            return channel.send(reply).err();
        }
        self.0.set(Slot::Reply(reply));
        None
    }

    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        let slot = self.0.replace(Slot::Empty);
        let is_closed = matches!(&slot, Slot::Channel(channel) if channel.is_closed());
        self.0.set(slot);
        is_closed
    }
}

impl<A: Actor, M: Message> MessageResponse<A, M> for Deferred<M::Result> {
    fn handle(self, _: &mut A::Context, channel: Option<OneshotSender<M::Result>>) {
        let Some(channel) = channel else { return };
        match self.0.replace(Slot::Empty) {
            Slot::Reply(reply) => drop(channel.send(reply)),
            Slot::Empty | Slot::Channel(_) => self.0.set(Slot::Channel(channel)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Echo;

    #[derive(Message)]
    #[rtype(result = "u32")]
    struct Say(u32);

    impl Actor for Echo {
        type Context = Context<Self>;
    }

    impl Handler<Queued<Say>> for Echo {
        type Result = ();

        fn handle(&mut self, queued: Queued<Say>, ctx: &mut Context<Self>) {
            queued.deliver(self, ctx);
        }
    }

    impl Handler<Say> for Echo {
        type Result = Deferred<u32>;

        fn handle(&mut self, Say(number): Say, _: &mut Context<Self>) -> Deferred<u32> {
            assert_ne!(number, 0, "deliberate panic");
            let (deferred, responder) = defer();
            responder.send(number);
            deferred
        }
    }

    #[test]
    fn messages_wait_for_the_next_actor_after_a_panic() {
        System::new().block_on(async {
            let mailbox = Mailbox::default();
            mailbox.start(Echo);
            assert_eq!(tokio::join!(mailbox.request(Say(0)), mailbox.request(Say(0))), (None, None));
            assert_eq!(mailbox.depth(), 0);

            let restart = async {
                assert_eq!(mailbox.depth(), 1);
                mailbox.start(Echo);
            };
            assert_eq!(tokio::join!(biased; mailbox.request(Say(7)), restart).0, Some(7));
        });
    }
}
