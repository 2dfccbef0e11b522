//! A Redis stream with two workers, one of which crashes with a job.

use types::Rng;

use super::shard::{Reply, Shard};
use super::{Component, Steps, Verdict, seconds};

pub const DEMO: Component = Component {
    names: &["queues", "queue", "message-queues", "streams"],
    summary: "Message queues: a job is kept until a worker acknowledges it",
    part: "the state machine of a Redis keyspace",
    run,
};

const JOBS: usize = 3;
/// Another worker may claim a job that has gone unacknowledged for this long.
const CLAIM_AFTER_MS: u64 = 30_000;

struct Queue<'s> {
    shard: Shard,
    steps: &'s mut Steps,
    rng: Rng,
    /// The files whose acknowledgements the stream has accepted.
    finished: Vec<String>,
}

/// An entry of the stream.
struct Job {
    id: String,
    file: String,
}

fn run(mut rng: Rng, steps: &mut Steps) -> Verdict {
    let mut unused = vec!["cat.png", "dog.png", "owl.png", "fox.png", "elk.png", "bee.png"];
    let mut files =
        Vec::from_iter((0..JOBS).map(|_| unused.swap_remove(rng.below(unused.len() as u64) as usize)));
    let mut queue = Queue { shard: Shard::new(), steps, rng, finished: Vec::new() };
    queue.shard.run("XGROUP CREATE jobs workers 0 MKSTREAM");

    queue.steps.begin(
        "Jobs wait in a stream",
        "A shop adds three pictures to be resized, and goes on without waiting for a worker.",
    );
    for (id, file) in (1..).zip(&files) {
        let job = Job::new(&queue.shard.run(&format!("XADD jobs {id} resize {file}")), file);
        queue.row("shop", "XADD", &format!("added {job}"));
    }

    queue.steps.begin("Workers share them", "ann and bob are in one consumer group, so each job goes to only one of them. bob acknowledges each of his jobs when it is done. ann crashes in the middle of hers.");
    queue.take("ann");
    queue.row("ann", "", "crashed");
    while let Some(job) = queue.take("bob") {
        queue.finish("bob", &job);
    }

    queue.steps.begin("Nothing is lost", "The stream still lists ann's job as pending. It cannot tell a dead worker from a slow one, so bob asks only for jobs that have been pending for 30 seconds.");
    queue.show_pending();
    let is_early = queue.claim("bob").is_some();
    queue.shard.now_ms += CLAIM_AFTER_MS;
    let claimed = queue.claim("bob");

    queue.steps.begin("At least once", "ann may have finished the work just before she crashed, and then bob does it a second time. So a job must be safe to repeat.");
    queue.show_pending();
    claimed.iter().for_each(|job| queue.finish("bob", job));
    let pending = queue.show_pending();

    queue.finished.sort_unstable();
    files.sort_unstable();
    Verdict {
        holds: !is_early && pending == 0 && queue.finished == files,
        findings: format!(
            "{} of {JOBS} jobs were acknowledged, each once, although a worker crashed.",
            queue.finished.len()
        ),
    }
}

impl Queue<'_> {
    fn take(&mut self, worker: &str) -> Option<Job> {
        let reply = self.shard.run(&format!("XREADGROUP GROUP workers {worker} COUNT 1 STREAMS jobs >"));
        let job = Job::of_entry(reply.at(&[0, 1, 0]));
        self.row(
            worker,
            "XREADGROUP",
            &job.as_ref().map_or("no new job".to_owned(), |job| format!("took {job}")),
        );
        job
    }

    fn claim(&mut self, worker: &str) -> Option<Job> {
        let reply = self.shard.run(&format!("XAUTOCLAIM jobs workers {worker} {CLAIM_AFTER_MS} 0"));
        let job = Job::of_entry(reply.at(&[1, 0]));
        let text = job
            .as_ref()
            .map_or("no job has been pending that long".to_owned(), |job| format!("took over {job}"));
        self.row(worker, "XAUTOCLAIM", &text);
        job
    }

    fn finish(&mut self, worker: &str, job: &Job) {
        self.shard.now_ms += self.rng.between(1000, 3000);
        if self.shard.run(&format!("XACK jobs workers {}", job.id)).to_string() == "1" {
            self.finished.push(job.file.clone());
            self.row(worker, "XACK", &format!("finished {job}"));
        }
    }

    /// Returns how many jobs are pending.
    fn show_pending(&mut self) -> usize {
        let pending = self.shard.run("XPENDING jobs workers - + 10");
        for entry in pending.items() {
            let (id, worker, deliveries) = (entry.at(&[0]), entry.at(&[1]), entry.at(&[3]));
            self.row(
                "shop",
                "XPENDING",
                &format!(
                    "job {} is with {worker}; deliveries so far: {deliveries}",
                    number_of(&id.to_string())
                ),
            );
        }
        if pending.items().is_empty() {
            self.row("shop", "XPENDING", "no job is pending");
        }
        pending.items().len()
    }

    /// Time passes between two lines.
    fn row(&mut self, client: &str, command: &str, text: &str) {
        self.steps.row([&seconds(self.shard.now_ms), client, command, text]);
        self.shard.now_ms += self.rng.between(100, 300);
    }
}

impl Job {
    fn new(id: &Reply, file: &str) -> Job {
        Job { id: id.to_string(), file: file.to_owned() }
    }

    fn of_entry(entry: &Reply) -> Option<Job> {
        (*entry != Reply::Nil).then(|| Job::new(entry.at(&[0]), &entry.at(&[1, 1]).to_string()))
    }
}

impl std::fmt::Display for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "job {}, {}", number_of(&self.id), self.file)
    }
}

/// The stream writes the id 1 as `1-0`.
fn number_of(id: &str) -> &str {
    id.trim_end_matches("-0")
}
