package cli

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/transaction"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

const (
	transferJSON = `{"actions": [{"op": "add", "bucket": "counts", "partition_key": "bob", "delta": 30},
		{"op": "add", "bucket": "counts", "partition_key": "ann", "delta": -30, "if_at_least": 30}]}`
	depositJSON  = `{"actions": [{"op": "add", "bucket": "counts", "partition_key": "ann", "delta": 50}]}`
	accountsJSON = `{"items": [{"bucket": "counts", "partition_key": "ann"},
		{"bucket": "counts", "partition_key": "bob"}]}`
)

// txnShell runs command lines against a cluster that has the linearizable bucket "counts".
type txnShell struct {
	*testing.T
	cluster *memcluster.Cluster
}

func newTxnShell(t *testing.T, cluster *memcluster.Cluster) txnShell {
	s := txnShell{t, cluster}
	s.mustRunAll("bucket create counts --conflict linearizable")
	return s
}

// wantResult checks a command's exit code and part of its output, in which it collapses white space.
func (s txnShell) wantResult(line, stdin string, code int, text string) {
	s.Helper()
	r := cli{cluster: s.cluster, stdin: stdin}.run(s.T, strings.Fields(line)...)
	if r.code != code || !strings.Contains(strings.Join(strings.Fields(r.out+r.stderr), " "), text) {
		s.Errorf("%s: exit %d: %s%s\nwant exit %d and %q", line, r.code, r.out, r.stderr, code, text)
	}
}

func (s txnShell) mustRunAll(lines ...string) {
	s.Helper()
	for _, line := range lines {
		s.wantResult(line, "", 0, "")
	}
}

func TestTxnCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTxnShell(t, memcluster.Start(t, 1))
		s.wantResult("txn write - --token t", transferJSON, cmdenv.ExitPrecondition, "actions[1]: ")
		s.wantResult("txn write - -o json", transferJSON, cmdenv.ExitPrecondition, `"action":"1"`)
		s.wantResult("txn status t", "", cmdenv.ExitNotFound, "not committed")
		utf16 := "\xff\xfe" + strings.Join(strings.Split(depositJSON+"\r\n", ""), "\x00") + "\x00"
		s.wantResult("txn write -", utf16, 0, "committed")
		s.wantResult("txn get -", accountsJSON, 0, "yes 50")
		s.wantResult("txn get - -o json", accountsJSON, 0, `"bob","sort_key":"","found":false`)
		s.wantResult("txn write - --token t -o json", transferJSON, 0, `"repeated":false`)
		withToken := `{"token": "t",` + transferJSON[1:]
		s.wantResult("txn write -", withToken, 0, "already committed")
		s.wantResult("txn status t -o json", "", 0, `{"committed":true}`)
		s.wantResult("txn get -", accountsJSON, 0, "yes 20")
		s.mustRunAll("set bob \x1b[2J -b counts")
		s.wantResult("txn get -", accountsJSON, 0, `\x1b[2J`)

		s.wantResult("txn write - --token t", depositJSON, cmdenv.ExitUsage, "token")
		s.wantResult("txn write - --token u", withToken, cmdenv.ExitUsage, "cannot be combined")
		s.wantResult("txn write - --token=", depositJSON, cmdenv.ExitUsage, "must not be empty")
		s.wantResult("txn write -", accountsJSON, cmdenv.ExitUsage, `stdin: unknown field "items"`)
		s.wantResult("txn get missing.json", "", cmdenv.ExitFailed, "missing.json")
	})
}

func TestTxnBucketNameIsTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTxnShell(t, memcluster.Start(t, 1))
		s.mustRunAll("bucket create _transactions --conflict linearizable", "set k mine -b _transactions")
		s.wantResult("txn write -", depositJSON, cmdenv.ExitUsage, "move this bucket's data")
		s.wantResult("txn status t", "", cmdenv.ExitNotFound, "not committed")
		s.wantResult("bucket list", "", 0, "_transactions")
		s.wantResult("get k -b _transactions", "", 0, "mine")
		s.mustRunAll("bucket drop _transactions")
		s.wantResult("txn write -", depositJSON, 0, "committed")
		for _, line := range []string{
			"get k", "set k v", "scan", "ring k", "repair", "bucket drop", "bucket alter --ttl 1h",
		} {
			s.wantResult(line+" -b _transactions", "", cmdenv.ExitUsage, "internal")
		}
		s.wantResult("bucket create _transactions --conflict linearizable", "", cmdenv.ExitPrecondition, "exists")
	})
}

func TestTxnBucketReplicas(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		rename := func(c *config.Config) { c.Name = "s-" + string(rune(c.Name[1]-1)) }
		s := newTxnShell(t, memcluster.StartWith(t, rename, "default", "default", "default", "default"))
		s.wantResult("txn write - --token t", depositJSON, 0, "committed")
		s.mustRunAll("bucket create wide --conflict linearizable -n 4")
		s.wantResult("doctor", "", 0, "starling cluster replicas _transactions 4")
		s.mustRunAll("cluster replicas _transactions 4", "cluster apply", "bucket drop wide", "repair", "verify")
		s.wantResult("cluster scale s=3", "", cmdenv.ExitPrecondition, "bucket _transactions needs 4 nodes")
		s.mustRunAll("cluster leave s-3")
		s.wantResult("cluster plan", "", 0, "starling cluster replicas _transactions 3")
		s.mustRunAll("cluster replicas _transactions 3")
		if r := (cli{cluster: s.cluster}).run(t, "cluster", "plan"); strings.Contains(r.out+r.stderr, "internal") {
			t.Errorf("the plan still warns: %+v", r)
		}
		s.mustRunAll("cluster apply")
		s.wantResult("txn write - --token t", depositJSON, 0, "already committed")
		s.wantResult("txn write -", transferJSON, 0, "committed")
	})
}

// stallAfterLocks is a transaction observer. Once the coordinator holds its locks, it closes the
// channel and stalls the coordinator for a second.
type stallAfterLocks chan struct{}

func (locked stallAfterLocks) AfterStep(s transaction.ProtocolStep) {
	if s == transaction.StepAllLocked {
		close(locked)
		time.Sleep(time.Second)
	}
}

func TestTxnStuckLocksAreReported(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		locked := make(stallAfterLocks)
		s := newTxnShell(t, memcluster.StartWithOptions(t,
			func(o *node.Options) { o.TransactionObserver = locked }, "default", "default"))
		// Keep Nodes[1] from coordinating. The test stops that node, and a coordinator would finish
		// the transaction during shutdown.
		s.cluster.Nodes[1].Intercept(func(context.Context, string, any) error {
			return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "use another node")
		})
		go func() {
			<-locked
			s.cluster.Nodes[1].Stop()
		}()
		s.wantResult("txn write -", depositJSON, cmdenv.ExitOutcomeUnknown, "")
		time.Sleep(3 * time.Minute)
		s.wantResult("doctor", "", cmdenv.ExitCheckFailed, "1 stuck lock and 1 stuck record")
	})
}

func TestTxnInSlowLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTxnShell(t, memcluster.StartWithOptions(t,
			func(o *node.Options) { o.TransactionObserver = make(stallAfterLocks) }, "default"))
		s.wantResult("txn write -", depositJSON, 0, "committed")
		s.wantResult("debug slow -o json", "", 0, `"op":"transact","bucket":"counts","token":`)
	})
}
