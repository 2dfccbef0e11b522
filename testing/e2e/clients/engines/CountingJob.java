import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;

/** A Flink job that counts slowly and for ever. Its checkpoints hold the position of the source. */
public final class CountingJob {
    private CountingJob() {}

    public static void main(String[] arguments) throws Exception {
        StreamExecutionEnvironment environment = StreamExecutionEnvironment.getExecutionEnvironment();
        environment.enableCheckpointing(2000);
        environment.fromSequence(0, Long.MAX_VALUE - 1).map(CountingJob::slowly).sinkTo(new DiscardingSink<>());
        environment.execute("counting");
    }

    private static Long slowly(Long number) throws InterruptedException {
        Thread.sleep(100);
        return number;
    }
}
