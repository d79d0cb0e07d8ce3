//! A thread with a runtime of its own, which stands for a plugin's process.

use std::path::PathBuf;
use std::sync::mpsc::sync_channel;
use std::thread::{self, JoinHandle};
use std::{fs, io};

use hosts::Host;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// Serves gRPC on Unix sockets. Dropping it acts like SIGKILL: calls break off, and the socket files stay.
pub struct Server {
    runtime: Handle,
    paths: Vec<PathBuf>,
    end: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    /// Creates the sockets in their order, in the namespaces of `host`. Handlers there cannot start threads.
    pub fn start(host: Option<&Host>, sockets: Vec<(PathBuf, Routes)>) -> io::Result<Server> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, end) = (runtime.handle().clone(), CancellationToken::new());
        let ended = end.clone().cancelled_owned();
        let server = Server {
            runtime: handle,
            paths: sockets.iter().map(|(path, _)| path.clone()).collect(),
            end,
            thread: Some(thread::Builder::new().spawn(move || runtime.block_on(ended))?),
        };
        let host = host.cloned();
        server.block_on(async move {
            host.as_ref().map_or(Ok(()), Host::enter)?;
            for (path, routes) in sockets {
                path.parent().map_or(Ok(()), fs::create_dir_all)?;
                tokio::spawn(grpc_socket::serve(grpc_socket::listen(&path)?, routes));
            }
            io::Result::Ok(())
        })?;
        Ok(server)
    }

    /// Runs a task that ends with the server.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Runs a task on the server's thread and waits for it.
    ///
    /// # Panics
    ///
    /// If the task panics.
    pub fn block_on<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> T {
        let (sender, receiver) = sync_channel(1);
        self.spawn(async move {
            let output = task.await;
            // The receiver waits below.
            let _ = sender.send(output);
        });
        receiver.recv().expect("the plugin's task panicked")
    }

    /// Stops gracefully, which removes the sockets.
    pub fn stop(self) {
        let paths = self.paths.clone();
        self.block_on(async move {
            for path in paths.iter().rev() {
                // The agent removes the sockets of device plugins.
                let _ = fs::remove_file(path);
            }
        });
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.end.cancel();
        if let Some(thread) = self.thread.take() {
            // A panic has been printed already.
            let _ = thread.join();
        }
    }
}
