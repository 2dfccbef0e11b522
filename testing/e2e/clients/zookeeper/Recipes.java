import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.cache.ChildData;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessLock;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;

/** Curator's recipes, with one client at each of three servers. Each line of input names a recipe. */
final class Recipes {
    private static final int TURNS = 20;
    /** How long a lock that must be refused is waited for. */
    private static final int REFUSAL_MS = 500;

    private final String[] hosts;
    private final List<CuratorFramework> clients = new ArrayList<>();

    private Recipes(String[] hosts) throws InterruptedException {
        this.hosts = hosts;
        for (int i = 0; i < 3; i++) {
            clients.add(Support.curator(hosts[i % hosts.length]));
        }
    }

    public static void main(String[] arguments) throws Exception {
        Recipes recipes = new Recipes(arguments[0].split(","));
        Support.serve(words -> switch (words[0]) {
            case "mutex" -> recipes.mutex();
            case "read-write-lock" -> recipes.readWriteLock();
            case "semaphore" -> recipes.semaphore();
            case "leader-latch" -> recipes.leaderLatch();
            case "cache" -> recipes.cache();
            default -> throw new IllegalArgumentException(words[0]);
        });
    }

    private String mutex() throws Exception {
        clients.get(0).create().forPath("/counter", Support.bytes(0));
        AtomicInteger holders = new AtomicInteger();
        Support.inParallel(clients.size(), index -> {
            CuratorFramework client = clients.get(index);
            InterProcessMutex mutex = new InterProcessMutex(client, "/locks/mutex");
            for (int turn = 0; turn < TURNS; turn++) {
                acquire(mutex);
                Support.check(holders.incrementAndGet() == 1, "the mutex has two holders");
                client.setData().forPath("/counter", Support.bytes(counter(client) + 1));
                holders.decrementAndGet();
                mutex.release();
            }
        });
        acquire(new InterProcessMutex(clients.get(0), "/locks/mutex"));
        int count = counter(clients.get(0));
        Support.check(count == TURNS * clients.size(), "the counter is " + count);
        return "a counter under it is exact after " + count + " turns";
    }

    private String readWriteLock() throws Exception {
        List<InterProcessReadWriteLock> locks =
                clients.stream().map(client -> new InterProcessReadWriteLock(client, "/locks/rw")).toList();
        acquire(locks.get(0).readLock());
        acquire(locks.get(1).readLock());
        refuse(locks.get(2).writeLock(), "a writer joins two readers");
        locks.get(0).readLock().release();
        refuse(locks.get(2).writeLock(), "a writer joins a reader");
        locks.get(1).readLock().release();
        acquire(locks.get(2).writeLock());
        refuse(locks.get(0).readLock(), "a reader joins a writer");
        refuse(locks.get(1).writeLock(), "a writer joins a writer");
        locks.get(2).writeLock().release();
        acquire(locks.get(0).readLock());
        return "readers share it, and a writer has it alone";
    }

    private String semaphore() throws Exception {
        List<InterProcessSemaphoreV2> semaphores =
                clients.stream().map(client -> new InterProcessSemaphoreV2(client, "/locks/semaphore", 2)).toList();
        Lease first = semaphores.get(0).acquire(Support.TIMEOUT_SECONDS, TimeUnit.SECONDS);
        Lease second = semaphores.get(1).acquire(Support.TIMEOUT_SECONDS, TimeUnit.SECONDS);
        Support.check(first != null && second != null, "a free lease is refused");
        Support.check(semaphores.get(2).acquire(REFUSAL_MS, TimeUnit.MILLISECONDS) == null, "there is a third lease");
        first.close();
        Lease third = semaphores.get(2).acquire(Support.TIMEOUT_SECONDS, TimeUnit.SECONDS);
        Support.check(third != null, "a returned lease is refused");
        return "two leases are granted, and a third only when one is returned";
    }

    private String leaderLatch() throws Exception {
        CuratorFramework leaving = Support.curator(hosts[0]);
        LeaderLatch first = new LeaderLatch(leaving, "/latch", "first");
        LeaderLatch second = new LeaderLatch(clients.get(1), "/latch", "second");
        LeaderLatch third = new LeaderLatch(clients.get(2), "/latch", "third");
        first.start();
        Support.await("the first leads", first::hasLeadership);
        second.start();
        Support.await("the second waits", () -> first.getParticipants().size() == 2);
        third.start();
        Support.await("the third waits", () -> third.getParticipants().size() == 3);
        Support.check(!second.hasLeadership() && !third.hasLeadership(), "there are two leaders");
        leaving.close();
        Support.await("the second leads", second::hasLeadership);
        Support.check(!third.hasLeadership(), "there are two leaders");
        second.close();
        Support.await("the third leads", third::hasLeadership);
        return "leadership passes in order when a session ends and when a leader resigns";
    }

    private String cache() throws Exception {
        CuratorFramework writer = clients.get(0);
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        try (CuratorCache cache = CuratorCache.build(clients.get(1), "/cached")) {
            cache.listenable().addListener(CuratorCacheListener.builder()
                    .forInitialized(() -> events.add("initialized"))
                    .forCreates(node -> events.add("created " + describe(node)))
                    .forChanges((old, node) -> events.add("changed " + describe(node)))
                    .forDeletes(node -> events.add("deleted " + describe(node)))
                    .build());
            cache.start();
            expect(events, "initialized");
            for (String path : List.of("/cached", "/cached/a", "/cached/a/b")) {
                writer.create().forPath(path, Support.bytes("old"));
                expect(events, "created " + path + "=old");
            }
            writer.setData().forPath("/cached/a/b", Support.bytes("new"));
            expect(events, "changed /cached/a/b=new");
            writer.delete().forPath("/cached/a/b");
            expect(events, "deleted /cached/a/b=new");
            Support.check(cache.size() == 2, "the cache has " + cache.size() + " nodes");
        }
        return "it follows creations, changes and deletions in a subtree";
    }

    private static int counter(CuratorFramework client) throws Exception {
        return Integer.parseInt(Support.text(client.getData().forPath("/counter")));
    }

    private static void acquire(InterProcessLock lock) throws Exception {
        Support.check(lock.acquire(Support.TIMEOUT_SECONDS, TimeUnit.SECONDS), "a free lock is refused");
    }

    private static void refuse(InterProcessLock lock, String otherwise) throws Exception {
        Support.check(!lock.acquire(REFUSAL_MS, TimeUnit.MILLISECONDS), otherwise);
    }

    private static String describe(ChildData node) {
        return node.getPath() + "=" + Support.text(node.getData());
    }

    private static void expect(BlockingQueue<String> events, String expected) throws InterruptedException {
        String event = events.poll(Support.TIMEOUT_SECONDS, TimeUnit.SECONDS);
        Support.check(expected.equals(event), "expected " + expected + ", but got " + event);
    }
}
