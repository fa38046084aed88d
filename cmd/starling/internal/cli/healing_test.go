package cli

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// healingCluster runs command lines and reads console pages in fake time.
type healingCluster struct {
	*testcluster.Cluster
	t *testing.T
}

func startHealingCluster(t *testing.T, o testcluster.Options) healingCluster {
	o.Nodes, o.Console = cmp.Or(o.Nodes, 4), servercmd.NewConsole
	configure := o.Configure
	o.Configure = func(i int, cfg *config.Config) {
		if cfg.Partitions = 16; configure != nil {
			configure(i, cfg)
		}
	}
	return healingCluster{testcluster.New(t, o), t}
}

// run runs a command line through a node, and returns the exit code and both output streams.
func (c healingCluster) run(node int, line string) (int, string) {
	var out bytes.Buffer
	code := run(c.t.Context(), strings.Fields(line), cmdenv.Streams{
		Out: &out, Err: &out, Dial: c.Dial, Environ: []string{"HOME=/nowhere", "STARLING_ADDR=" + c.ClientAddr(node)},
	})
	return code, out.String()
}

// wantTexts checks that output contains the texts. A text that starts with "!" must be absent.
func (c healingCluster) wantTexts(what, output string, texts ...string) {
	c.t.Helper()
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(output, text) == absent {
			c.t.Errorf("%s: the presence of %q is %v, want %v:\n%s", what, text, absent, !absent, output)
		}
	}
}

func (c healingCluster) want(line string, code int, texts ...string) {
	c.t.Helper()
	got, out := c.run(0, line)
	if got != code {
		c.t.Errorf("%s: exit %d, want %d:\n%s", line, got, code, out)
	}
	c.wantTexts(line, out, texts...)
}

func (c healingCluster) await(line, text string) {
	c.t.Helper()
	for range 300 {
		if _, out := c.run(0, line); strings.Contains(out, text) {
			return
		}
		time.Sleep(time.Second)
	}
	_, out := c.run(0, line)
	c.t.Fatalf("%s does not print %q:\n%s", line, text, out)
}

func (c healingCluster) wantPage(path string, texts ...string) {
	c.t.Helper()
	resp, err := c.HTTPClient().Get("http://" + c.HTTPAddr(0) + path)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	page, _ := io.ReadAll(resp.Body)
	c.wantTexts(path, string(page), texts...)
}

func TestSelfHealingSettings(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startHealingCluster(t, testcluster.Options{SpareNodes: 1})
		const command = "cluster self-healing "
		c.want(command+"-o json", 0, `{"on":false,"state":"off","delay_ms":1800000,"max_per_day":3,"actions_last_day":0}`)
		c.want("doctor", 0, "ok    healing   self-healing is off")
		c.want(command+"suspend 1h", cmdenv.ExitPrecondition, "off")
		for _, invalid := range []string{
			"on --delay 0s", "on --delay 9s", "on --delay 31d", "on --max-per-day 0", "on --max-per-day 25",
			"on --max-per-day 4294967297", "suspend 0s", "suspend 4", "suspend 31d", "pause", "on --disks local", "on --disks=",
		} {
			c.want(command+invalid, cmdenv.ExitUsage)
		}
		c.want(command+"on --max-per-day 2", 0, "on, idle", "30m0s", "0 of at most 2", "persistent", "!Warning")
		c.want(command+"on --disks ephemeral -o json", 0, `"disks":"ephemeral"`)
		c.want("status", 0, "!healing")
		c.want("cluster status", 0, "!healing")

		c.Start(4)
		c.await("doctor", "ok    healing   self-healing can add these nodes, which are not members: n5")
		c.want("doctor", 0, "dead for 30m0s", "!cluster join")

		c.want("bucket create fast -w one", 0)
		c.want(command+"on --delay 1m", 0, "at most 2", "met by one replica: fast", "rolling restart")
		c.want("doctor", 0, "warn  healing   self-healing cannot replace or remove a node that holds data of bucket fast")
		c.want(command+"suspend 2d", 0, "suspended until")
		c.want(command+"on", 0, "suspended until")
		c.want(command+"resume", 0, "on, idle", "!suspended")
		c.want(command+"off -o raw", 0, "off\n")
		c.want("doctor", 0, "ok    healing   self-healing is off", "cluster join n5")
	})
}

func TestSelfHealingWarnsIfItCouldNotAct(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startHealingCluster(t, testcluster.Options{})
		c.want("bucket create wide -n 4", 0)
		const warning = `self-healing could not act if one of n1, n2, n3, n4 failed: without n1, bucket "wide"`
		c.want("cluster self-healing", 0, "!Warning")
		c.want("cluster self-healing on", 0, "Warning: "+warning)
		c.want("cluster self-healing", 0, "Warning: "+warning)
		c.want("doctor", 0, "warn  healing   "+warning, "!replaces or removes a member")
	})
}

func TestSelfHealingIsExplained(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startHealingCluster(t, testcluster.Options{})
		wantEverywhere := func(text string) {
			t.Helper()
			c.await("status", text)
			c.want("cluster status", 0, text)
			c.wantPage("/", text)
			for node := range 3 {
				_, out := c.run(node, "doctor")
				c.wantTexts("doctor through "+c.Name(node), out, "any writes that it misses; "+text)
			}
		}
		c.want("bucket create fast -w one", 0)
		c.Crash(3)
		time.Sleep(20 * time.Second)
		c.want("doctor", cmdenv.ExitCheckFailed, "see starling cluster self-healing --help")
		c.want("status", 0, "!healing")

		c.want("cluster self-healing on --delay 40s", 0)
		wantEverywhere("self-healing is blocked: n4 may hold the only copies")
		c.want("doctor", cmdenv.ExitCheckFailed, "warn  healing   self-healing is blocked")
		for _, command := range []string{"status", "cluster status", "cluster self-healing", "cluster self-healing -o json"} {
			c.want(command, 0, "start n4; or run starling cluster remove n4")
		}
		c.wantPage("/", "starling cluster remove n4")
		c.want("cluster self-healing suspend 1h", 0)
		c.want("bucket drop fast", 0)
		time.Sleep(2 * time.Second) // all nodes learn of the drop
		wantEverywhere("self-healing is waiting: self-healing is suspended until")

		c.Wipe(3)
		c.Start(3)
		c.await("doctor", "a second node named n4")
		c.want("doctor", cmdenv.ExitCheckFailed, "n4 has been dead", "!cluster join")
		c.want("status", 0, "dead for", "not a member")
		c.wantPage("/ring?node=n4", "n4 owns")

		c.want("cluster self-healing resume", 0)
		c.await("cluster history", "committed (automatic)")
		c.want("cluster history -o json", 0, `"added":["n4"],"removed":["n4"],"automatic":true`)
		c.want("cluster self-healing", 0, "on, idle", "1 of at most 3")
		c.wantPage("/changes", "begun (automatic)")
		c.wantPage("/events", "rebalance committed (automatic)")
	})
}

// A node restarts with an empty disk before its peers have noticed its crash, so they reject it at first.
func TestAdviceAfterFastWipe(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const warning = "has rejected a node"
		c := startHealingCluster(t, testcluster.Options{Nodes: 3})
		c.Crash(2)
		c.Wipe(2)
		c.Start(2)
		for range 6 { // without self-healing, the rejections and the warning continue
			time.Sleep(30 * time.Second)
			c.want("doctor", cmdenv.ExitCheckFailed, warning)
		}
		c.wantTexts("the log of n3", c.Log(2), "if self-healing is on", "starling cluster replace n3")

		c.want("cluster self-healing on --delay 10s", 0)
		c.await("cluster history", "committed (automatic)")
		time.Sleep(time.Minute)
		c.want("doctor", 0, "!"+warning)
	})
}

func TestAbortOfSelfHealing(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startHealingCluster(t, testcluster.Options{Nodes: 5})
		c.want("cluster self-healing on --delay 20s", 0)
		c.Crash(4)
		c.await("status", "self-healing is waiting: n5 has been dead for")
		// A slow link leaves time to crash n4, without which the rebalance cannot commit.
		c.SetDistance([]int{3}, []int{0, 1, 2}, 200*time.Millisecond)
		conn := client.Through(c.Conn(0))
		c.Eventually("the rebalance begins", func() bool {
			h, err := conn.Status(t.Context(), client.LocalOnly())
			return err == nil && h.SelfHealing.State == client.SelfHealingActive
		})
		c.Crash(3)
		c.want("cluster status", 0, "self-healing is changing the ring: remove n5")
		c.want("cluster abort", 0, "tries again after its delay")
		c.want("cluster history", 0, "begun (automatic)", "aborted", "!aborted (automatic)")
	})
}

func TestScaleWithSelfHealing(t *testing.T) {
	t.Run("surplus", func(t *testing.T) { scaleWithReturnedNode(t, 3, "self-healing to add s-3 again") })
	t.Run("wanted", func(t *testing.T) { scaleWithReturnedNode(t, 4, "s-3 joins") })
}

// scaleWithReturnedNode scales a cluster while self-healing is about to add its fourth node again.
func scaleWithReturnedNode(t *testing.T, count int, wantNote string) {
	testcluster.Test(t, func(t *testing.T) {
		c := startHealingCluster(t, testcluster.Options{
			SkipWaitReady: true, Configure: func(i int, cfg *config.Config) { cfg.Name = fmt.Sprint("s-", i) },
		})
		for i := range c.Size() {
			<-c.Node(i).Ready()
		}
		c.want("cluster self-healing on --delay 20s", 0)
		c.Crash(3)
		c.await("cluster history", "committed (automatic)")
		c.want("cluster self-healing suspend 1h", 0)
		c.Wipe(3)
		c.Start(3)
		c.await("cluster self-healing", "on, waiting")
		// A restart makes self-healing wait for the members to be stable.
		c.Stop(2)
		time.Sleep(5 * time.Second)
		c.Start(2)
		<-c.Node(2).Ready()
		time.Sleep(5 * time.Second)
		c.want("cluster self-healing resume", 0)
		c.want(fmt.Sprint("cluster scale s=", count), 0, wantNote, fmt.Sprint("has ", count, " members"))
		time.Sleep(time.Minute)
		c.want("cluster self-healing", 0, "on, idle")
		if _, members := c.run(0, "cluster status -o raw"); len(strings.Fields(members)) != count {
			t.Errorf("the members are %q, want %d", members, count)
		}
	})
}
