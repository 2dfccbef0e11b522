import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;

/** What the programs in this directory share. */
final class Support {
    /** How long anything may take. */
    static final int TIMEOUT_SECONDS = 180;
    /** The longest that a server grants by default. */
    static final int SESSION_TIMEOUT_MS = 40_000;

    interface Handler {
        String answer(String[] words) throws Exception;
    }

    interface Task {
        void run(int index) throws Exception;
    }

    private Support() {}

    /** Answers each line of standard input with one line. An exception in any thread ends the program. */
    static void serve(Handler handler) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> abort(error));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println(handler.answer(line.split(" ")));
        }
        Runtime.getRuntime().halt(0);
    }

    static void abort(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise);
        }
    }

    static void await(String what, Callable<Boolean> holds) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_SECONDS);
        while (!holds.call()) {
            check(System.nanoTime() < deadline, "timed out waiting until " + what);
            Thread.sleep(20);
        }
    }

    /** Repeats a request that may be sent twice until it is answered. */
    static <T> T retry(Callable<T> request) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_SECONDS);
        while (true) {
            try {
                return request.call();
            } catch (KeeperException.ConnectionLossException | KeeperException.SessionMovedException error) {
                check(System.nanoTime() < deadline, "no server answers: " + error);
                Thread.sleep(50);
            }
        }
    }

    static void inParallel(int threads, Task task) throws Exception {
        ExecutorService pool = Executors.newFixedThreadPool(threads);
        List<Future<?>> results = new ArrayList<>();
        for (int i = 0; i < threads; i++) {
            int index = i;
            results.add(pool.submit(() -> {
                task.run(index);
                return null;
            }));
        }
        for (Future<?> result : results) {
            result.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        }
        pool.shutdown();
    }

    static ZooKeeper connect(String hosts, int sessionTimeoutMs) throws Exception {
        ZooKeeper client = open(hosts, sessionTimeoutMs);
        await("a session is open at " + hosts, () -> client.getState().isConnected());
        return client;
    }

    /** Returns before the session is open. */
    static ZooKeeper open(String hosts, int sessionTimeoutMs) throws IOException {
        return new ZooKeeper(hosts, sessionTimeoutMs, event -> {});
    }

    static CuratorFramework curator(String hosts) throws InterruptedException {
        CuratorFramework client =
                CuratorFrameworkFactory.newClient(hosts, SESSION_TIMEOUT_MS, SESSION_TIMEOUT_MS, new RetryForever(100));
        client.start();
        check(client.blockUntilConnected(TIMEOUT_SECONDS, TimeUnit.SECONDS), "Curator cannot connect to " + hosts);
        return client;
    }

    static byte[] bytes(Object text) {
        return text.toString().getBytes(StandardCharsets.UTF_8);
    }

    static String text(byte[] bytes) {
        return new String(bytes, StandardCharsets.UTF_8);
    }
}
