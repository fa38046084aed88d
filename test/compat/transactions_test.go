//go:build unix

package compat

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

const (
	writeDeposit = "txn write testdata/deposit.json --token t"
	readAccounts = "txn get testdata/accounts.json"
	createIndex  = "index create accounts by-balance :number"
)

var transactionPhases = []scriptPhase{
	{"one node", func(*scriptCluster) {}, []string{
		"bucket create accounts --conflict linear", writeDeposit, readAccounts, "txn status t", "txn status unused",
	}},
}

// wantIndexRefused checks that n rejects creating an index and asks for an upgrade. It connects to
// n directly, because the CLI may choose any node.
func wantIndexRefused(t *testing.T, n *proctest.Node) {
	t.Helper()
	conn, err := grpc.NewClient(n.Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = client.Through(conn).Indexes("accounts").Create(t.Context(), "early", []client.IndexField{{}})
	if err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("creating an index on %s before all nodes are upgraded: %v", n.Name, err)
	}
}

// TestTransactionsRequireUpgrade verifies that transactions and indexes work only after all nodes
// are upgraded, and that an earlier release then refuses the data directory.
func TestTransactionsRequireUpgrade(t *testing.T) {
	long.Test(t)
	t.Parallel()
	earlier := earlierRelease(t, release.Second)
	currentBinary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	c := proctest.New(t, proctest.Options{Name: "txn", Nodes: 2, Binary: earlier.starling})
	run := func(line string) commandResult {
		return runCommand(t, currentBinary, c.Node(0).Client, strings.Fields(line)...)
	}
	c.Within(proctest.WaitTimeout, "the bucket is created", func() bool {
		return run("bucket create accounts --conflict linear").code == 0
	})
	for i := range 2 {
		for _, line := range []string{writeDeposit, readAccounts, createIndex} {
			if got := run(line); got.code == 0 || !strings.Contains(got.stderr, "upgrade") {
				t.Errorf("%s with %d upgraded nodes: %+v", line, i, got)
			}
		}
		wantIndexRefused(t, c.Node(0))
		c.Terminate(proctest.WaitTimeout, i)
		c.Node(i).Process.Binary = currentBinary
		c.Restart(i)
		c.WaitReady()
	}
	c.Within(proctest.WaitTimeout, "a transaction commits", func() bool { return run(writeDeposit).code == 0 })
	if got := run("index list accounts -o raw"); got.code != 0 || got.stdout != "" {
		t.Errorf("a refused request created an index: %+v", got)
	}
	c.Within(proctest.WaitTimeout, "the index finds the deposit", func() bool {
		return run(createIndex).code == 0 && strings.Contains(run("query accounts --index by-balance 7").stdout, "ann")
	})
	got := runCommand(t, earlier.starling, c.Node(0).Client, "get", "ann", "-b", "accounts")
	if strings.TrimSpace(got.stdout) != "7" {
		t.Errorf("the earlier CLI reads %+v, want 7", got)
	}
	c.Terminate(proctest.WaitTimeout, c.AllIndexes()...)
	got = runCommand(t, earlier.starling, "", c.Node(1).Process.Args...)
	if got.code != 1 || !strings.Contains(got.stderr, "format") {
		t.Errorf("the earlier release did not refuse the directory: %+v", got)
	}
}
