import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.ExponentialBackoffRetry;

/** Three Curator clients take turns with a lock: {@code Mutex HOSTS KEY}. It prints the events of books.py. */
final class Mutex {
    private static final AtomicLong TENURES = new AtomicLong();

    public static void main(String[] arguments) {
        for (int i = 0; i < 3; i++) {
            // Curator has no default retry policy. This is the one of its introduction.
            CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], new ExponentialBackoffRetry(1000, 3));
            client.start();
            InterProcessMutex lock = new InterProcessMutex(client, "/" + arguments[1]);
            new Thread(() -> contend(lock)).start();
        }
    }

    private static void contend(InterProcessMutex lock) {
        while (true) {
            try {
                lock.acquire();
                try {
                    long tenure = TENURES.incrementAndGet();
                    System.out.println("holds " + tenure);
                    Thread.sleep(50);
                    System.out.println("holds " + tenure);
                } finally {
                    lock.release();
                }
            } catch (Exception error) {
                System.out.println("error " + error);
            }
        }
    }
}
