package cli

import (
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestSelfHealingExpendable(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startHealingCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1})
		const command = "cluster self-healing "
		c.want("bucket create cache -r one -w one", 0)
		c.want("bucket create locks --conflict linear", 0)
		c.want(command+"expendable locks", cmdenv.ExitUsage, "linearizable")
		c.want(command+"expendable missing", cmdenv.ExitNotFound, "missing")
		c.want(command+"expendable cache -o json", 0, `"expendable_buckets":["cache"]`, "!blocking")
		c.want(command+"protect cache", 0, "blocking buckets  cache", "!expendable")
		c.want(command+"on --delay 10s", 0)
		c.want("doctor", 0, "starling cluster self-healing expendable cache")

		c.Start(3)
		c.Crash(2)
		c.await(command, "blocked")
		c.want(command+"expendable cache", 0, "expendable        cache")
		c.await(command, "on, idle")
		c.want("cluster history", 0, "Loss of n3", "(self_healing)", "cache", "!default")
		c.await("doctor", "expendable bucket cache may have lost writes when self-healing gave up n3")

		c.want("bucket drop cache", 0)
		c.want("bucket create cache -r one -w one", 0)
		c.want(command, 0, "blocking buckets  cache", "!expendable")
	})
}
