//! The transport's UDP socket, with a switch that simulates a network partition: while it is on, every packet is
//! dropped. Neither side gets an error, as with a real partition.

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

/// The switch of the simulated partition. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Partition(Arc<AtomicBool>);

impl Partition {
    /// Turns the partition on or off. Returns whether the state changed.
    pub(crate) fn set(&self, active: bool) -> bool {
        self.0.swap(active, Ordering::AcqRel) != active
    }

    fn is_active(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// A UDP socket that drops all packets during a simulated partition.
#[derive(Debug)]
pub(crate) struct PartitionSocket {
    inner: Arc<dyn AsyncUdpSocket>,
    partition: Partition,
}

impl PartitionSocket {
    pub(crate) fn wrap(inner: Arc<dyn AsyncUdpSocket>, partition: Partition) -> Arc<Self> {
        Arc::new(Self { inner, partition })
    }
}

impl AsyncUdpSocket for PartitionSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.partition.is_active() { Ok(()) } else { self.inner.try_send(transmit) }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            match self.inner.poll_recv(context, buffers, meta) {
                // Received packets are dropped until the socket is empty. Then it wakes this task again.
                Poll::Ready(Ok(_)) if self.partition.is_active() => {}
                other => return other,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}
