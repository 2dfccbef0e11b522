import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/**
 * Clients that go on while servers are killed: contenders for a Curator mutex, writers, and idle owners of ephemeral nodes.
 * The input "check" verifies them; "abandon" verifies that a session still expires when its client has gone.
 */
final class Crashes {
    private static final int CONTENDERS = 4;
    private static final int WRITERS = 3;
    private static final int OWNERS = 6;
    /** Turns and writes that show that the clients are served again. */
    private static final int PROGRESS = 20;
    private static final int PAUSE_MS = 20;

    private final String hosts;
    private final int ownerTimeoutMs;
    private final AtomicInteger holders = new AtomicInteger();
    private final AtomicInteger turns = new AtomicInteger();
    private final Set<String> acknowledged = ConcurrentHashMap.newKeySet();
    private final List<ZooKeeper> owners = new ArrayList<>();

    private Crashes(String hosts, int ownerTimeoutMs) {
        this.hosts = hosts;
        this.ownerTimeoutMs = ownerTimeoutMs;
    }

    public static void main(String[] arguments) throws Exception {
        Crashes crashes = new Crashes(arguments[0], Integer.parseInt(arguments[1]));
        crashes.start();
        Support.serve(words -> words[0].equals("abandon") ? crashes.abandon() : crashes.check());
    }

    private void start() throws Exception {
        for (int i = 0; i < OWNERS; i++) {
            ZooKeeper owner = Support.connect(hosts, ownerTimeoutMs);
            owner.create("/owned-" + i, null, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
            owners.add(owner);
        }
        owners.get(0).create("/counter", Support.bytes(0), Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        owners.get(0).create("/writes", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        for (int i = 0; i < CONTENDERS; i++) {
            inBackground(this::contend);
        }
        for (int i = 0; i < WRITERS; i++) {
            inBackground(this::write);
        }
    }

    private static void inBackground(Callable<Void> loop) {
        new Thread(() -> {
            try {
                loop.call();
            } catch (Exception | AssertionError error) {
                Support.abort(error);
            }
        }).start();
    }

    /** The holder's requests are retried through an outage, so a crash nearly always finds the mutex held. */
    private Void contend() throws Exception {
        CuratorFramework client = Support.curator(hosts);
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            if (state == ConnectionState.LOST) {
                Support.abort(new AssertionError("a contender has lost its session"));
            }
        });
        InterProcessMutex mutex = new InterProcessMutex(client, "/mutex");
        while (true) {
            mutex.acquire();
            Support.check(holders.incrementAndGet() == 1, "the mutex has two holders");
            int count = Integer.parseInt(Support.text(client.getData().forPath("/counter")));
            Support.check(count == turns.get(), "the counter is " + count + " after " + turns + " turns");
            Thread.sleep(PAUSE_MS);
            client.setData().forPath("/counter", Support.bytes(count + 1));
            turns.incrementAndGet();
            holders.decrementAndGet();
            mutex.release();
        }
    }

    private Void write() throws Exception {
        ZooKeeper client = Support.connect(hosts, Support.SESSION_TIMEOUT_MS);
        while (true) {
            String path = Support.retry(
                    () -> client.create("/writes/", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT_SEQUENTIAL));
            Support.check(acknowledged.add(path.substring("/writes/".length())), path + " was created twice");
            Thread.sleep(PAUSE_MS);
        }
    }

    private String check() throws Exception {
        Set<String> expected = new HashSet<>(acknowledged);
        int writesBefore = expected.size();
        int turnsBefore = turns.get();
        for (int i = 0; i < OWNERS; i++) {
            ZooKeeper owner = owners.get(i);
            String path = "/owned-" + i;
            // A write, so that this client's server has caught up when it reads.
            Stat stat = Support.retry(() -> owner.setData(path, null, -1));
            Support.check(stat.getEphemeralOwner() == owner.getSessionId(), path + " has another owner");
            Set<String> lost = new HashSet<>(expected);
            Support.retry(() -> owner.getChildren("/writes", false)).forEach(lost::remove);
            Support.check(lost.isEmpty(), "acknowledged writes are lost: " + lost);
        }
        Support.await("the mutex changes hands", () -> turns.get() > turnsBefore + PROGRESS);
        Support.await("writes are acknowledged", () -> acknowledged.size() > writesBefore + PROGRESS);
        return turns + " turns with one holder each, " + writesBefore + " acknowledged writes and " + OWNERS
                + " ephemeral nodes present";
    }

    private String abandon() throws Exception {
        ZooKeeper leaving = Support.connect(hosts, ownerTimeoutMs);
        leaving.create("/abandoned", null, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
        owners.get(0).setData("/abandoned", null, -1);
        // The client stops without a word to the server.
        leaving.getTestable().injectSessionExpiration();
        Support.await("an abandoned session expires", () -> {
            try {
                return owners.get(0).exists("/abandoned", false) == null;
            } catch (KeeperException.ConnectionLossException error) {
                return false;
            }
        });
        return check();
    }
}
