//! Threads for calls that may never return, such as those on a hung network share. No call waits behind another one.

use parking_lot::Mutex;
use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The threads of the spawner. They never end, because a program can ask to be killed with the thread that started it.
pub(super) static LASTING: Threads = Threads::new(Duration::MAX);

type Call = Box<dyn FnOnce() + Send>;

/// A pool that grows whenever all its threads are busy.
pub(crate) struct Threads {
    idle: Mutex<Vec<Thread>>,
    idle_limit: Duration,
}

/// A thread that is reserved for one call. It ends when this is dropped.
pub(crate) struct Thread {
    /// Its number in `/proc`, once it runs.
    pub(super) id: Arc<OnceLock<i32>>,
    calls: Sender<Call>,
    pool: &'static Threads,
}

impl Threads {
    /// Creates a pool whose threads end when they were idle for this time.
    pub(crate) const fn new(idle_limit: Duration) -> Self {
        Self { idle: Mutex::new(Vec::new()), idle_limit }
    }

    /// Reserves a thread.
    ///
    /// # Errors
    /// If none is idle, and the system refuses a new one.
    pub(crate) fn take(&'static self) -> io::Result<Thread> {
        if let Some(thread) = self.idle.lock().pop() {
            return Ok(thread);
        }

        let (calls, received) = mpsc::channel();
        let id = Arc::new(OnceLock::new());
        let own_id = Arc::clone(&id);
        std::thread::Builder::new().name("relais-calls".to_owned()).spawn(move || {
            let id = *own_id.get_or_init(|| nix::unistd::gettid().as_raw());
            self.serve(id, &received);
        })?;
        Ok(Thread { id, calls, pool: self })
    }

    fn serve(&self, id: i32, calls: &Receiver<Call>) {
        loop {
            match calls.recv_timeout(self.idle_limit) {
                Ok(call) => call(),
                // This closes the channel, unless a caller has just reserved the thread.
                Err(RecvTimeoutError::Timeout) => self.idle.lock().retain(|thread| thread.id.get() != Some(&id)),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

impl Thread {
    /// Runs `work`, and passes its result to `deliver`, which must not block.
    pub(crate) fn run<T: 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
        deliver: impl FnOnce(T) + Send + 'static,
    ) {
        let calls = self.calls.clone();
        let pool = self.pool;
        let call: Call = Box::new(move || {
            let result = work();
            // This comes first, so that the caller's next call finds the thread idle.
            pool.idle.lock().push(self);
            deliver(result);
        });
        // The thread receives for as long as a sender exists.
        calls.send(call).ok();
    }

    /// Runs `work`, and returns the channel that gets its result.
    pub(super) fn call<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> Receiver<T> {
        let (sender, result) = mpsc::sync_channel(1);
        self.run(work, move |value| drop(sender.send(value)));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_pass_one_that_hangs_and_share_a_thread() {
        static POOL: Threads = Threads::new(Duration::MAX);
        let (release, gate) = mpsc::channel::<()>();
        let hung = POOL.take().unwrap().call(move || gate.recv());

        let thread_of_call = || POOL.take().unwrap().call(nix::unistd::gettid).recv().unwrap();
        let first = thread_of_call();
        assert_eq!(thread_of_call(), first);

        release.send(()).unwrap();
        assert!(hung.recv().unwrap().is_ok());
    }
}
