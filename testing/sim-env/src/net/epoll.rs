//! Edge-triggered `epoll`, which is all that tokio uses.

use std::collections::BTreeMap;

use super::{Kind, Net};
use crate::Errno;

#[derive(Clone, Copy)]
pub(crate) struct Interest {
    epoll: u64,
    fd: i32,
    object: u64,
    events: i16,
    token: u64,
}

impl Net {
    /// Replaces the events and the token that `epoll` reports for `fd`. `None` removes them.
    pub(crate) fn set_interest(
        &mut self,
        epoll: u64,
        fd: i32,
        wanted: Option<(i16, u64)>,
    ) -> Result<(), Errno> {
        let object = self.find(fd)?;
        self.pending(epoll)?.remove(&fd);
        let interests = &mut self.object(object)?.interests;
        interests.retain(|interest| (interest.epoll, interest.fd) != (epoll, fd));
        interests.extend(wanted.map(|(events, token)| Interest { epoll, fd, object, events, token }));
        self.notify(object);
        Ok(())
    }

    /// Takes up to `limit` events, with their tokens.
    pub(crate) fn take_events(&mut self, epoll: u64, limit: usize) -> Result<Vec<(i16, u64)>, Errno> {
        let mut taken = Vec::new();
        while taken.len() < limit
            && let Some((_, interest)) = self.pending(epoll)?.pop_first()
        {
            let events = self.readiness(interest.object, interest.events);
            if events != 0 && self.find(interest.fd).is_ok() {
                taken.push((events, interest.token));
            }
        }
        Ok(taken)
    }

    /// Tells the threads and `epoll` instances that wait for an object that it has changed.
    pub(super) fn notify(&mut self, id: u64) {
        self.changed.push(id);
        for interest in self.object(id).map(|object| object.interests.clone()).unwrap_or_default() {
            if let Ok(pending) = self.pending(interest.epoll) {
                pending.insert(interest.fd, interest);
                self.changed.push(interest.epoll);
            }
        }
    }

    fn pending(&mut self, epoll: u64) -> Result<&mut BTreeMap<i32, Interest>, Errno> {
        match &mut self.object(epoll)?.kind {
            Kind::Epoll(pending) => Ok(pending),
            _ => Err(libc::EINVAL),
        }
    }
}
