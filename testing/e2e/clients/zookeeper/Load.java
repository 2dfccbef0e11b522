import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * The client of the benchmark, on ZooKeeper's own library. Its input, a line each:
 *
 * <pre>
 * nodes COUNT               grows the tree
 * write IN_FLIGHT MILLIS    keeps so many setData in flight, spread over the servers; answers how many were done
 * </pre>
 */
final class Load {
    private static final byte[] DATA = new byte[100];
    private static final int PARENTS = 100;
    private static final int CLIENTS = 12;
    private static final int FILL_IN_FLIGHT = 256;

    private final List<ZooKeeper> clients = new ArrayList<>();
    private int nodes;

    private Load(String[] hosts) throws Exception {
        for (int i = 0; i < CLIENTS; i++) {
            clients.add(Support.connect(hosts[i % hosts.length], Support.SESSION_TIMEOUT_MS));
        }
        for (int i = 0; i < PARENTS; i++) {
            clients.get(0).create("/parent-" + i, DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        }
    }

    public static void main(String[] arguments) throws Exception {
        Load load = new Load(arguments[0].split(","));
        Support.serve(words -> String.valueOf(switch (words[0]) {
            case "nodes" -> load.growTree(Integer.parseInt(words[1]));
            case "write" -> load.write(Integer.parseInt(words[1]), deadline(words[2]));
            default -> throw new IllegalArgumentException(words[0]);
        }));
    }

    private static long deadline(String millis) {
        return System.nanoTime() + Long.parseLong(millis) * 1_000_000;
    }

    private static String path(int node) {
        return "/parent-" + node % PARENTS + "/node-" + node;
    }

    private String randomPath() {
        return path(ThreadLocalRandom.current().nextInt(nodes));
    }

    /** The library swallows what a callback throws. */
    private static void expectSuccess(int code, String path) {
        if (code != 0) {
            Support.abort(new AssertionError("error " + code + " for " + path));
        }
    }

    private long growTree(int count) throws InterruptedException {
        Semaphore room = new Semaphore(FILL_IN_FLIGHT);
        for (; nodes < count; nodes++) {
            room.acquire();
            clients.get(0).create(path(nodes), DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT,
                    (code, path, context, name) -> {
                        expectSuccess(code, path);
                        room.release();
                    }, null);
        }
        room.acquire(FILL_IN_FLIGHT);
        return nodes;
    }

    private long write(int inFlight, long deadline) throws InterruptedException {
        AtomicLong done = new AtomicLong();
        CountDownLatch ended = new CountDownLatch(inFlight);
        for (int i = 0; i < inFlight; i++) {
            writeUntil(clients.get(i % CLIENTS), deadline, done, ended);
        }
        ended.await();
        return done.get();
    }

    private void writeUntil(ZooKeeper client, long deadline, AtomicLong done, CountDownLatch ended) {
        client.setData(randomPath(), DATA, -1, (code, path, context, stat) -> {
            expectSuccess(code, path);
            done.incrementAndGet();
            if (System.nanoTime() < deadline) {
                writeUntil(client, deadline, done, ended);
            } else {
                ended.countDown();
            }
        }, null);
    }
}
