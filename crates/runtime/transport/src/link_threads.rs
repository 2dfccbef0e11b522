//! Gives a link a thread while it dials or has a backlog. One thread of the process watches all idle links.
//!
//! ```text
//!   own thread: dial, drain the queue ──idle──▶ watcher: poll ──closed, backlog or stop──▶ a new own thread
//! ```
//!
//! The watcher neither writes nor dials, so a slow peer holds up no other link.

use std::io;
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use os::Wakeup;
use rustix::event::{PollFd, PollFlags, poll};
use types::sync::lock;

use crate::link::{Link, LinkEvents};

/// After the system has refused a thread or a poll.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

sim_hooks::process_local! {
    static WATCHER: Mutex<Option<Watcher>> = Mutex::new(None);
}

/// The threads of one node's links.
#[derive(Clone)]
pub(crate) struct LinkThreads(Arc<Mutex<State>>);

struct State {
    /// `None` once stopped, so that the watcher keeps nothing of the node alive.
    events: Option<Arc<dyn LinkEvents>>,
    running: Vec<JoinHandle<()>>,
}

impl LinkThreads {
    pub(crate) fn new(events: Arc<dyn LinkEvents>) -> LinkThreads {
        LinkThreads(Arc::new(Mutex::new(State { events: Some(events), running: Vec::new() })))
    }

    /// Runs `link` on a new thread, with the connection that it has, if any.
    pub(crate) fn start(&self, link: Arc<Link>, stream: Option<Arc<TcpStream>>) -> io::Result<()> {
        let mut state = self.lock();
        let Some(events) = state.events.clone() else { return Ok(()) };
        let (watcher, threads) = (Watcher::of_process()?, self.clone());
        state.running.retain(|thread| !thread.is_finished());
        state.running.push(thread::Builder::new().name("peer-link".into()).spawn(move || {
            let _guard = PanicGuard(&*events);
            if let Some(stream) = link.run(stream, &*events) {
                watcher.add(IdleLink { link, stream, threads });
            }
        })?);
        Ok(())
    }

    /// `None` once stopped.
    pub(crate) fn events(&self) -> Option<Arc<dyn LinkEvents>> {
        self.lock().events.clone()
    }

    /// Starts no more threads, calls `stop_links`, and waits for those that run.
    pub(crate) fn stop(&self, stop_links: impl FnOnce()) {
        let _events = self.lock().events.take();
        stop_links();
        let running = std::mem::take(&mut self.lock().running);
        // A panic has been reported by the thread's guard.
        running.into_iter().for_each(|thread| drop(thread.join()));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

struct IdleLink {
    link: Arc<Link>,
    stream: Arc<TcpStream>,
    threads: LinkThreads,
}

impl IdleLink {
    /// Returns whether the watcher is done with it.
    fn resume(&self) -> bool {
        let started = self.threads.start(self.link.clone(), Some(self.stream.clone()));
        started.inspect_err(|_| thread::sleep(RETRY_PAUSE)).is_ok()
    }
}

#[derive(Clone)]
struct Watcher {
    links: Sender<IdleLink>,
    wake: Arc<Wakeup>,
}

impl Watcher {
    fn of_process() -> io::Result<Watcher> {
        let mut started = lock(&WATCHER);
        if let Some(watcher) = &*started {
            return Ok(watcher.clone());
        }
        let ((links, added), wake) = (channel(), Arc::new(Wakeup::new()?));
        let watcher = Watcher { links, wake: wake.clone() };
        thread::Builder::new().name("idle-links".into()).spawn(move || watch(&added, &wake))?;
        Ok(started.insert(watcher).clone())
    }

    fn add(&self, link: IdleLink) {
        self.links.send(link).expect("the watcher runs as long as the process");
        self.wake.wake();
    }
}

fn watch(added: &Receiver<IdleLink>, wake: &Wakeup) {
    let mut links: Vec<IdleLink> = Vec::new();
    loop {
        wake.clear();
        links.extend(added.try_iter());
        let mut fds: Vec<_> =
            links.iter().flat_map(|idle| idle.link.poll_fds(&idle.stream, PollFlags::IN)).collect();
        fds.push(PollFd::new(wake, PollFlags::IN));
        if poll(&mut fds, None).is_err() {
            thread::sleep(RETRY_PAUSE);
            continue;
        }
        let ready: Vec<bool> =
            fds.chunks(2).map(|pair| pair.iter().any(|fd| !fd.revents().is_empty())).collect();
        let mut ready = ready.into_iter();
        links.retain(|idle| !(ready.next() == Some(true) && idle.resume()));
    }
}

/// Reports a panic of a link's thread.
struct PanicGuard<'a>(&'a dyn LinkEvents);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.panicked();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use bytes::Bytes;
    use consensus::Lane;
    use types::NodeId;

    use super::*;
    use crate::dialer::Dialer;
    use crate::{Address, HELLO_LEN, Hello, Purpose, UNSIGNED, Verdict};

    impl LinkEvents for Sender<NodeId> {
        fn lost(&self, peer: NodeId) {
            self.send(peer).unwrap();
        }
        fn removed(&self) {}
        fn panicked(&self) {}
    }

    #[sim_test::test]
    fn a_link_without_a_thread_drains_a_backlog_redials_and_stops() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::of(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let hello = Hello {
            purpose: Purpose::Talk(Lane::Bulk),
            protocol: Default::default(),
            cluster: 1,
            from: NodeId(1),
            to: NodeId(2),
            incarnation: 1,
            signature: UNSIGNED,
        };
        let dialer = Dialer { hello, version: Arc::default(), starts: Arc::default(), tls: None };
        let link = Link::new(dialer, vec![address], Bytes::new(), Arc::default());
        let (link, (events, lost)) = (Arc::new(link.unwrap()), channel::<NodeId>());
        let threads = LinkThreads::new(Arc::new(events));
        let wait_until_idle = || {
            while !threads.lock().running.iter().all(JoinHandle::is_finished) {
                thread::sleep(RETRY_PAUSE);
            }
        };
        let accept = || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            stream.read_exact(&mut [0; HELLO_LEN]).unwrap();
            stream.write_all(&Verdict::Welcome.encode()).unwrap();
            wait_until_idle();
            stream
        };
        threads.start(link.clone(), None).unwrap();
        let mut stream = accept();

        let mut more_than_fits = vec![0; 16 << 20];
        link.send(&mut [Bytes::from(more_than_fits.clone()).into()].into());
        stream.read_exact(&mut more_than_fits).unwrap();
        wait_until_idle();

        drop(stream);
        assert_eq!(lost.recv_timeout(Duration::from_secs(30)), Ok(NodeId(2)));
        let mut stream = accept();
        assert_eq!(link.counters().lanes_connected.get(), 1);

        threads.stop(|| link.stop());
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
        assert_eq!(lost.try_recv(), Err(std::sync::mpsc::TryRecvError::Disconnected));
    }
}
