//! What this crate needs of `yield_now`, and tokio does not promise. These fail if a new release of tokio behaves otherwise.
//!
//! A server yields to see whether the runtime is behind, to let hyper read a cancellation that arrived with its request, and to give
//! other sockets a turn during a long reply.

use std::io::Write;
use std::os::unix::net::UnixStream;

use tokio::runtime::Builder;
use tokio::task::yield_now;

/// Runs a test as a task, as connections are, on one worker of each kind of runtime.
fn on_each_runtime<F: Future<Output = ()> + Send + 'static>(test: fn() -> F) {
    for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        let runtime = builder.worker_threads(1).enable_io().build().unwrap();
        runtime.block_on(runtime.spawn(test())).unwrap();
    }
}

#[test]
fn the_tasks_that_are_ready_run_before_one_that_yields() {
    on_each_runtime(|| async {
        let others = [(); 8].map(|()| tokio::spawn(async {}));
        yield_now().await;
        assert!(others.iter().all(|other| other.is_finished()));
    });
}

#[test]
fn input_is_noticed_before_a_task_that_yields_goes_on() {
    on_each_runtime(|| async {
        let (mut client, server) = UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let server = tokio::net::UnixStream::from_std(server).unwrap();
        client.write_all(b"x").unwrap();
        yield_now().await;
        // This reads only from a socket that the runtime has seen to be ready.
        assert_eq!(server.try_read(&mut [0]).unwrap(), 1);
    });
}
