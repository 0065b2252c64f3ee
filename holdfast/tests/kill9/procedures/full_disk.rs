//! A disk that fills up, and deleting streams to free it.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use super::{
    cluster::Cluster,
    dataset::{Dataset, content, send, write},
    run,
};
use crate::process::{ensure, eventually};

/// A small file system: a tmpfs in a mount namespace of its own, which needs no root and vanishes with the test.
struct SmallDisk {
    /// Keeps the namespace until its standard input closes.
    holder: Child,
    /// The mount point as seen from outside.
    path: PathBuf,
}

impl SmallDisk {
    fn mount(at: &Path, mebibytes: u64) -> Self {
        fs::create_dir(at).unwrap();
        let script = format!("mount -t tmpfs -o size={mebibytes}m tmpfs \"$0\" && echo mounted && exec cat");
        let mut holder = Command::new("unshare")
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
            .arg(at)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("this test needs `unshare`");
        let mut line = String::new();
        BufReader::new(holder.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        let path = format!("/proc/{}/root{}", holder.id(), at.display()).into();
        let disk = Self { holder, path };
        assert_eq!(line, "mounted\n", "this test needs user and mount namespaces");
        disk
    }

    fn free(&self) -> u64 {
        let space = rustix::fs::statvfs(&self.path).unwrap();
        space.f_bavail * space.f_frsize
    }

    /// Fills it with another file until this many bytes are free.
    fn fill(&self, free: u64) {
        let length = usize::try_from(self.free() - free).unwrap();
        fs::write(self.path.join("ballast"), vec![1; length]).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        self.holder.wait().unwrap();
    }
}

#[test]
fn a_full_single_node_serves_reads_and_accepts_appends_after_a_delete() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        let disk = SmallDisk::mount(&cluster.path("disk"), 128);
        cluster[1].set("server.data_dir", disk.path.join("data").to_str());
        cluster[1].set("cold.backend", "none").start_ready();
        let mut dataset = Dataset::aged(&cluster).await;
        cluster[1].stop();
        // The default, which never purges so few entries by their number.
        cluster[1].unset("raft.keep_entries").start_ready();

        // The reserve is an eighth of the disk.
        disk.fill(20 << 20);
        write(&cluster[1], "PUT", "filler", &[], "").await;
        let body = content("filler", 60 << 10);
        while send(&cluster[1], "POST", "filler", &[], &body).await.unwrap().status() != 507 {}
        cluster[1].logs("appends_refused").await;
        dataset.verify(&cluster).await;

        cluster[1].kill();
        cluster[1].start();
        dataset.verify(&cluster).await;
        write(&cluster[1], "DELETE", "filler", &[], "").await;
        eventually("the space is free", async || {
            ensure(disk.free() > 18 << 20, disk.free())
        })
        .await;
        dataset.add(&cluster[1], "after-delete").await;
        dataset.verify(&cluster).await;
    });
}

#[test]
fn a_cluster_accepts_appends_while_one_disk_is_full() {
    run(async {
        let mut cluster = Cluster::of(&[1, 2, 3]);
        let disk = SmallDisk::mount(&cluster.path("disk"), 128);
        cluster[1].set("server.data_dir", disk.path.join("data").to_str());
        cluster.connect(&[1, 2, 3]);
        cluster.start(&[1, 2, 3]).await;
        let mut dataset = Dataset::aged(&cluster).await;
        cluster[2].operate("transfer --group 0 --to 1").await;

        // Less than half of the reserve.
        disk.fill(4 << 20);
        cluster[1].responds("/readyz/serving", 503, "disk").await;
        dataset.extend(&cluster[2], "while-full").await;
        cluster[2].admin("status").await.assert(1, &["node 1", "full"]);

        // It restarts on the full disk, behind the purged logs of the others.
        cluster[1].kill();
        cluster[1].start();
        cluster[1].responds("/readyz/serving", 503, "disk").await;
        dataset.extend(&cluster[3], "still-full").await;

        fs::remove_file(disk.path.join("ballast")).unwrap();
        cluster.settle(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;
    });
}
