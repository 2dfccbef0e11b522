#!/usr/bin/env bash
# A distributed computation: Spark elects its master through Althing, and finishes a word count although both leaders are killed during it.
# shellcheck source=examples/engines/cluster.sh
source "$(dirname "$0")/cluster.sh"
base_port=${BASE_PORT:-12400}
need java "install Java 17 or later"
need spark-class 'install Spark, such as with: pip install pyspark==4.3.0'

zookeeper=127.0.0.1:$((base_port + 20)),127.0.0.1:$((base_port + 21)),127.0.0.1:$((base_port + 22))
first=$((base_port + 10))
second=$((base_port + 12))
masters=spark://127.0.0.1:$first,127.0.0.1:$second
export SPARK_LOCAL_IP=127.0.0.1 SPARK_LOCAL_DIRS=$scratch
export SPARK_DAEMON_JAVA_OPTS="-Dspark.deploy.recoveryMode=ZOOKEEPER -Dspark.deploy.zookeeper.url=$zookeeper -Dspark.master.rest.enabled=false"
export JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Djava.io.tmpdir=$scratch"

# start_spark CLASS PORT ARGUMENT...
start_spark() { start "$1-$2" spark-class "org.apache.spark.deploy.$1" --host 127.0.0.1 --port "$2" --webui-port $(($2 + 1)) "${@:3}"; }
# master_says PORT PATTERN
master_says() { http "http://127.0.0.1:$(($1 + 1))/json/" | grep -o "$2"; }

cat >job.py <<'END'
import operator, pathlib, time
from pyspark import SparkContext

spark = SparkContext(appName="word-count")
pairs = spark.textFile("text", 4).flatMap(str.split).map(lambda word: (word, 1)).cache()
pathlib.Path("mapped").write_text(str(pairs.count()))
while not pathlib.Path("failed-over").exists():
    time.sleep(0.2)
counts = sorted(pairs.reduceByKey(operator.add).collect())
pathlib.Path("counts").write_text("".join(f"{word} {count}\n" for word, count in counts))
spark.stop()
END
awk 'BEGIN { srand(); split("ballot leader log quorum term", words); for (i = 0; i < 100000; i++) print words[int(rand() * 5) + 1] }' >text

start_cluster "$base_port" --listen "zookeeper=$((base_port + 20))"
echo "Starting two masters of Spark and a worker."
start_spark master.Master "$first"
active=$!
await "the first master is elected" master_says "$first" '"status" : "ALIVE"'
start_spark master.Master "$second"
start_spark worker.Worker $((base_port + 14)) --cores 1 --memory 512m --work-dir "$scratch/work" "$masters"
await "the second master stands by" master_says "$second" '"status" : "STANDBY"'
await "the worker has joined" master_says "$first" '"id" : "worker-[^"]*'
worker=$(cat attempt.log)

start job spark-submit --master "$masters" --executor-memory 512m --conf spark.ui.enabled=false job.py
job=$!
await "the job has read the text" test -s mapped
echo "The job has read $(cat mapped) words, and has not counted them yet."
crash "$active"
echo "Killed Spark's active master."
kill_leader zookeeper
echo "Waiting for the dead master's session to expire, which takes up to a minute."
await "the standby takes over" master_says "$second" '"status" : "ALIVE"'
await "the new master knows the worker" master_says "$second" "$worker"
await "the worker is alive" master_says "$second" '"aliveworkers" : 1'
await "the new master knows the job" master_says "$second" '"name" : "word-count"'
echo "The standby has taken over, and has found the worker and the job in Althing."
touch failed-over
await "the job has finished" test -s counts
wait "$job"

cat counts
sort text | uniq -c | awk '{ print $2, $1 }' | diff - counts
echo "Spark's counts equal those of sort and uniq."
