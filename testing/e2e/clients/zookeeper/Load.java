import java.util.ArrayList;
import java.util.Arrays;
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
 * sessions COUNT            opens or closes idle sessions, each with an ephemeral node and a watch
 * write IN_FLIGHT MILLIS    keeps so many setData in flight, spread over the servers; answers how many were done
 * latency REQUEST MILLIS    one request at a time to the first server; answers the median in microseconds
 * </pre>
 */
final class Load {
    private static final byte[] DATA = new byte[100];
    private static final int PARENTS = 100;
    private static final int CLIENTS = 12;
    private static final int FILL_IN_FLIGHT = 256;

    private final String[] hosts;
    private final List<ZooKeeper> clients = new ArrayList<>();
    private final List<ZooKeeper> idle = new ArrayList<>();
    private int nodes;

    private Load(String[] hosts) throws Exception {
        this.hosts = hosts;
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
            case "sessions" -> load.setSessions(Integer.parseInt(words[1]));
            case "write" -> load.write(Integer.parseInt(words[1]), deadline(words[2]));
            case "latency" -> load.latency(words[1], deadline(words[2]));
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

    private long setSessions(int count) throws Exception {
        int existing = idle.size();
        while (idle.size() < count) {
            idle.add(Support.open(hosts[idle.size() % hosts.length], Support.SESSION_TIMEOUT_MS));
        }
        Support.inParallel(50, first -> {
            for (int i = existing + first; i < count; i += 50) {
                ZooKeeper session = idle.get(i);
                Support.await("a session is open", () -> session.getState().isConnected());
                String path = "/parent-" + i % PARENTS + "/session-" + i;
                session.exists(session.create(path, DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL), true);
            }
            for (int i = count + first; i < existing; i += 50) {
                idle.get(i).close();
            }
        });
        idle.subList(count, idle.size()).clear();
        return count;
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

    private long latency(String request, long deadline) throws Exception {
        long[] samples = new long[100_000];
        int count = 0;
        do {
            samples[count++] = time(request, randomPath());
        } while (count < samples.length && System.nanoTime() < deadline);
        Arrays.sort(samples, 0, count);
        return samples[count / 2] / 1000;
    }

    private long time(String request, String path) throws Exception {
        ZooKeeper client = clients.get(0);
        long started = System.nanoTime();
        switch (request) {
            case "getData" -> client.getData(path, false, null);
            case "getChildren" -> client.getChildren(path, false);
            case "setData" -> client.setData(path, DATA, -1);
            case "create+delete" ->
                client.delete(client.create(path + "-", DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL), -1);
            default -> throw new IllegalArgumentException(request);
        }
        return System.nanoTime() - started;
    }
}
