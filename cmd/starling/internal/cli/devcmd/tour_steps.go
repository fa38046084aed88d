package devcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/spawn"
)

// tourKey is the key of the item that the tour reads and writes.
const tourKey = "greeting"

// tourState holds the results of earlier steps of the guided tour that later steps need.
type tourState struct {
	// readContext is the causal context that the most recent read returned.
	readContext client.Context
	// killedOwner is the server that the tour kills, one of the replicas of tourKey. fallbackNode
	// is the name of the node that accepts writes on its behalf while it is down.
	killedOwner  *spawn.Server
	fallbackNode string
	// missedVersion is the version that was written while the killed server was down.
	missedVersion client.Dot
}

func (t *tour) steps() []tourStep {
	return []tourStep{
		{"Start a leaderless cluster", t.startCluster},
		{"Write with a quorum", t.demoQuorumWrite},
		{"Kill a node", t.killOwner},
		{"Keep writing with a sloppy quorum", t.demoSloppyQuorumWrite},
		{"Inspect the hint", t.showHint},
		{"Recover with hinted handoff", t.restartOwner},
		{"Create siblings with concurrent writes", t.createSiblings},
		{"Resolve the conflict", t.resolveSiblings},
		{"Keep a cart and a counter through a network partition", t.demoNetworkPartition},
	}
}

// runTourCommand runs a starling command as part of the tour and returns the cluster's response,
// which must have type T.
func runTourCommand[T any](ctx context.Context, t *tour, words ...string) (response T, err error) {
	got, err := t.runCommand(ctx, words...)
	if err != nil {
		return response, err
	}
	response, ok := got.(T)
	if !ok {
		return response, fmt.Errorf("%s returned an unexpected response of type %T", commandLine(words), got)
	}
	return response, nil
}

// get reads tourKey, saves its causal context for the next write, and checks that its values are
// those in want.
func (t *tour) get(ctx context.Context, flags []string, want ...string) (*client.Result, error) {
	r, err := runTourCommand[*client.Result](ctx, t, append([]string{"get", tourKey}, flags...)...)
	if err != nil {
		return nil, err
	}
	t.readContext = r.Context
	return r, checkValues(r, want...)
}

// put writes value to tourKey with the causal context readContext, and checks that at least the
// given number of replicas acknowledged the write.
func (t *tour) put(
	ctx context.Context, readContext client.Context, value string, replicas int, flags ...string,
) (*client.Written, error) {
	words := append([]string{"put", tourKey, value, "--context", readContext.String()}, flags...)
	w, err := runTourCommand[*client.Written](ctx, t, words...)
	if err != nil {
		return nil, err
	}
	return w, checkAckCount(w, replicas)
}

func (t *tour) startCluster(ctx context.Context) error {
	t.narrate("The tour starts five servers on this machine, each with its own data directory and ports. They\n" +
		"discover each other through gossip and divide the keys among themselves. This command starts the\n" +
		"first server, and the others differ only in their names, directories and ports:")
	first := t.cluster.Servers[0]
	t.printCommand(serverCommandLine(first))
	table := render.NewTable("NODE", "PID", "CLIENT ADDRESS", "METRICS").AlignRight(1)
	for _, n := range t.cluster.Servers {
		if err := n.Start(); err != nil {
			return err
		}
		table.Add(n.Name, n.PID(), n.Client, "http://"+n.HTTP+"/metrics")
	}
	table.Write(t.env.Stdout, nil)
	t.narrate("Any node accepts any request, so the tour sends every command to %s. A node that does not own the\n"+
		"key forwards the request.", t.entryNode.Name)
	if err := t.awaitDiscovery(ctx); err != nil {
		return err
	}
	s, err := runTourCommand[*client.Status](ctx, t, "status")
	if err != nil {
		return err
	}
	if err := checkAlive(s, tourNodes); err != nil {
		return err
	}
	t.printVerified("all five nodes see each other as alive and ready.")
	return nil
}

// serverCommandLine formats the command that starts a server, split across several lines.
func serverCommandLine(n *spawn.Server) string {
	line := commandLine(n.Args)
	for _, flag := range []string{"--client-addr", "--join"} {
		line = strings.Replace(line, " "+flag, " \\\n    "+flag, 1)
	}
	return line
}

func (t *tour) demoQuorumWrite(ctx context.Context) error {
	t.narrate("Each key is replicated on three nodes, called its owners. Each write specifies how many replicas must\n" +
		"store the value on disk. The default is a quorum of two, and -w all waits for all three:")
	w, err := runTourCommand[*client.Written](ctx, t, "set", tourKey, "hello", "-w", "all")
	if err != nil {
		return err
	}
	if err := checkAckCount(w, 3); err != nil {
		return err
	}
	if _, err := t.get(ctx, nil, "hello"); err != nil {
		return err
	}
	t.narrate("Consistent hashing determines the owners of a key, so any node or client can compute them:")
	l, err := runTourCommand[*client.Location](ctx, t, "ring", tourKey)
	if err != nil {
		return err
	}
	if t.killedOwner, err = t.ownerOtherThanEntryNode(l); err != nil {
		return err
	}
	t.printVerified("three nodes stored the value on disk, and a read returns it. %s is one of the owners.",
		t.killedOwner.Name)
	return nil
}

// ownerOtherThanEntryNode returns an owner of the key other than t.entryNode.
func (t *tour) ownerOtherThanEntryNode(l *client.Location) (*spawn.Server, error) {
	for _, p := range l.Preference {
		for _, n := range t.cluster.Servers {
			if p.Owner && p.Name == n.Name && n != t.entryNode {
				return n, nil
			}
		}
	}
	return nil, fmt.Errorf("failed to choose a node to kill: key %s has no owner other than %s",
		tourKey, t.entryNode.Name)
}

func (t *tour) killOwner(context.Context) error {
	t.narrate("To simulate a crash, the tour kills %s without a graceful shutdown:", t.killedOwner.Name)
	t.printCommand(fmt.Sprintf("kill -9 %d", t.killedOwner.PID()))
	t.killedOwner.Kill()
	if t.killedOwner.Running() {
		return fmt.Errorf("%s is still running", t.killedOwner.Name)
	}
	t.printVerified("the %s process has exited.", t.killedOwner.Name)
	return nil
}

func (t *tour) demoSloppyQuorumWrite(ctx context.Context) error {
	t.narrate("To overwrite a value, a client passes the causal context from its last read (-o json shows it).\n" +
		"This write still waits for three nodes, so a fallback node accepts it on behalf of the dead owner.\n" +
		"This is called a sloppy quorum. --explain shows the response of each node:")
	w, err := t.put(ctx, t.readContext, "still here", 3, "-w", "all", "--explain")
	if err != nil {
		return err
	}
	if err := checkNoSiblings(w); err != nil {
		return err
	}
	if t.fallbackNode, err = checkFallback(w, t.killedOwner.Name); err != nil {
		return err
	}
	t.missedVersion = w.Dot
	t.printVerified("three nodes stored the value on disk. %s is the fallback for %s.",
		t.fallbackNode, t.killedOwner.Name)
	return nil
}

func (t *tour) showHint(ctx context.Context) error {
	t.narrate("%s stored the write as a hint, which stays on its disk until it can be delivered to %s:",
		t.fallbackNode, t.killedOwner.Name)
	h, err := runTourCommand[*client.Hints](ctx, t, "hints")
	if err != nil {
		return err
	}
	if err := checkHint(h, t.fallbackNode, t.killedOwner.Name); err != nil {
		return err
	}
	t.printVerified("%s stores a hint for %s.", t.fallbackNode, t.killedOwner.Name)
	return nil
}

func (t *tour) restartOwner(ctx context.Context) error {
	t.narrate("%s restarts with its existing data. As soon as gossip reports that it is back, %s delivers the hint.\n"+
		"This is called hinted handoff:",
		t.killedOwner.Name, t.fallbackNode)
	t.printCommand(serverCommandLine(t.killedOwner))
	if err := t.killedOwner.Start(); err != nil {
		return err
	}
	if err := t.awaitDiscovery(ctx); err != nil {
		return err
	}
	if err := retry(ctx, t.checkHandoffDone); err != nil {
		return err
	}
	h, err := runTourCommand[*client.Hints](ctx, t, "hints")
	if err != nil {
		return err
	}
	if err := checkNoHints(h); err != nil {
		return err
	}
	t.narrate("With --strict, only owners count toward the quorum, and -r all waits for all three of them, so %s\n"+
		"itself must respond:", t.killedOwner.Name)
	r, err := t.get(ctx, []string{"-r", "all", "--strict", "--explain"}, "still here")
	if err != nil {
		return err
	}
	if err := checkOwnerHasVersion(r, t.killedOwner.Name, t.missedVersion); err != nil {
		return err
	}
	t.printVerified("no hints remain, and %s returns the value that was written while it was down.", t.killedOwner.Name)
	return nil
}

// checkHandoffDone returns an error while any node still stores a hint.
func (t *tour) checkHandoffDone(ctx context.Context) error {
	c, err := client.Open(ctx, []string{t.entryNode.Client})
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // Close never fails
	h, err := c.Hints(ctx)
	if err != nil {
		return err
	}
	return checkNoHints(h)
}

func (t *tour) createSiblings(ctx context.Context) error {
	t.narrate("Ann and Bob have both read the current value. Each of them now overwrites it, using the same\n" +
		"context and without seeing the other's write:")
	readContext := t.readContext
	for _, value := range []string{"good morning from Ann", "good evening from Bob"} {
		if _, err := t.put(ctx, readContext, value, 2); err != nil {
			return err
		}
	}
	t.narrate("A last-write-wins database would discard one of these writes. Starling returns both as siblings:")
	if _, err := t.get(ctx, nil, "good morning from Ann", "good evening from Bob"); err != nil {
		return err
	}
	t.printVerified("both values are stored as siblings, and they replaced the value that Ann and Bob read.")
	return nil
}

func (t *tour) resolveSiblings(ctx context.Context) error {
	t.narrate("The application decides how to merge siblings. It writes the merged value with the context of the\n" +
		"read that returned them, which replaces exactly those two versions:")
	w, err := t.put(ctx, t.readContext, "good day from both", 2)
	if err != nil {
		return err
	}
	if err := checkNoSiblings(w); err != nil {
		return err
	}
	r, err := t.get(ctx, []string{"-r", "all", "--strict", "--explain"}, "good day from both")
	if err != nil {
		return err
	}
	if err := checkOwnersResponded(r, 3); err != nil {
		return err
	}
	t.printVerified("one value remains, and all three owners responded to the read.")
	return nil
}
