package sim

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

var numSchemaSeedsFlag = flag.Int("schema-seeds", 3, "how many seeds TestTableSchemaChanges runs")

// TestTableSchemaChanges changes the tags, TTL and indexes of one DynamoDB table through all nodes at
// once, while nodes crash and links fail. Acknowledged changes must last, the nodes must agree, and a
// failed request must not block later ones.
func TestTableSchemaChanges(t *testing.T) {
	seeds, rounds := *numSchemaSeedsFlag, 8
	if !long.Enabled() {
		seeds, rounds = 1, 2
	}
	runScriptedSeeds(t, seeds, "table schema", 50*rounds, func(t *testing.T, seed uint64, tally history.Tally) {
		runSchemaRounds(t, seed, rounds, tally)
	})
}

func runSchemaRounds(t *testing.T, seed uint64, rounds int, tally history.Tally) {
	nodes := 5 - 2*int(seed%2)
	plan := &Plan{
		Seed: seed, Nodes: nodes, Partitions: 16, MemTableBytes: 1 << 20, MaxSiblings: 100, Clocks: make([]ClockSkew, nodes),
	}
	c, err := newCluster(plan, newTestTrace(t))
	if err != nil {
		t.Fatal(err)
	}
	defer time.Sleep(time.Minute) // wait for in-flight memberlist probes to time out
	defer c.close()
	c.api = func(b *node.APIBackend) http.Handler { return dynamodb.New(b, http.NotFoundHandler()) }
	for i, m := range c.members {
		m.cfg.APIAddr = hostIP(i) + ":7404"
		m.cfg.APIShutdownDelay = 0
	}
	acknowledged, failed := 0, 0
	for i := 0; i < rounds && !t.Failed(); i++ {
		r := &schemaRound{T: t, c: c, table: fmt.Sprint("table", i), tally: tally}
		r.run(plan.rng("schema", i))
		acknowledged += len(r.facts)
		failed += r.numUnavailable
	}
	t.Logf("%d lasting changes were acknowledged, and faults failed %d requests", acknowledged, failed)
	if acknowledged == 0 || failed == 0 {
		t.Error("the run must have both outcomes")
	}
}

// schemaRound is the life of one table.
type schemaRound struct {
	*testing.T
	c     *cluster
	table string
	tally history.Tally // counts the facts that checkFacts compares

	mu             sync.Mutex
	facts          []schemaFact
	numUnavailable int
}

// schemaFact is the lasting effect of an acknowledged change: a line that schemaRound.describe must
// contain, or must not contain.
type schemaFact struct {
	line    string
	present bool
}

// contestedIndexes are the names to which all clients try to give their own definitions.
var contestedIndexes = []string{"first", "second"}

func (r *schemaRound) run(rng *rand.Rand) {
	r.endFaults()
	r.mustCall("CreateTable", `,"BillingMode":"PAY_PER_REQUEST",`+
		`"KeySchema":[{"AttributeName":"k","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}]`)
	var clients sync.WaitGroup
	for i := range r.c.members {
		changes := r.changesOf(i, rng)
		rng.Shuffle(len(changes), func(a, b int) { changes[a], changes[b] = changes[b], changes[a] })
		clients.Go(func() {
			for _, change := range changes {
				change()
				r.checkFacts((i + 1) % len(r.c.members))
			}
		})
	}
	r.injectFaults(rng)
	clients.Wait()
	r.endFaults()
	time.Sleep(10 * time.Second) // the changes of failed requests spread by gossip
	want := r.checkFacts(0)
	for i := range r.c.members {
		if got := r.checkFacts(i); got == "" || got != want {
			r.Fatalf("%s describes %s as %q, but n1 as %q", nodeName(i), r.table, got, want)
		}
	}
	r.checkIndexesAreUsable(want)
	r.mustCall("DeleteTable", "")
}

func (r *schemaRound) injectFaults(rng *rand.Rand) {
	nodes := len(r.c.members)
	for range 6 {
		victim := rng.IntN(nodes)
		slow := link{hostID(victim), hostID((victim + 1) % nodes)}
		r.c.setLinkState(slow, memnet.LinkState{Jitter: 30 * time.Millisecond})
		time.Sleep(time.Duration(rng.IntN(300_000)) * time.Microsecond)
		if rng.IntN(3) == 0 {
			r.c.crash(victim, rng.IntN(101))
		} else {
			for other := range nodes {
				r.c.setLinkState(link{hostID(victim), hostID(other)}, memnet.LinkState{Cut: rng.IntN(4) > 0})
				r.c.setLinkState(link{hostID(other), hostID(victim)}, memnet.LinkState{Cut: rng.IntN(4) > 0})
			}
		}
		time.Sleep(25 * time.Millisecond << rng.IntN(9))
		r.endFaults()
	}
}

func (r *schemaRound) endFaults() {
	r.c.network.Heal()
	for i := range r.c.members {
		if r.c.runningNode(i) != nil {
			continue
		}
		if err := r.c.start(i); err != nil {
			r.Fatal(err)
		}
	}
	if err := r.c.awaitReady(time.Minute, r.c.activeNodes()); err != nil {
		r.Fatal(err)
	}
}

// changesOf returns the changes that the client of node i makes. Only one client can win the TTL or a
// contested index, because the facts of two winners would contradict each other.
func (r *schemaRound) changesOf(i int, rng *rand.Rand) (changes []func()) {
	own := "by-" + nodeName(i)
	// Each request is an operation and its parameters.
	add := func(fact schemaFact, requests ...[2]string) {
		changes = append(changes, func() {
			for _, request := range requests {
				if _, ok := r.call(i, request[0], request[1]); !ok {
					return
				}
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.facts = append(r.facts, fact)
		})
	}
	tag := func(key string) [2]string { return [2]string{"TagResource", `,"Tags":[{"Key":"` + key + `"}]`} }
	for n := range 4 {
		key := fmt.Sprint(own, "-", n)
		add(schemaFact{"tag " + key, true}, tag(key))
	}
	add(schemaFact{"tag " + own, false}, tag(own), [2]string{"UntagResource", `,"TagKeys":["` + own + `"]`})
	add(schemaFact{"TTL " + own, true},
		[2]string{"UpdateTimeToLive", `,"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"` + own + `"}`})
	add(schemaFact{indexLine(own, "a", own), false},
		[2]string{"UpdateTable", createIndexParams(own, "a", own)}, [2]string{"UpdateTable", deleteIndexParams(own)})
	for _, name := range contestedIndexes {
		key := fmt.Sprint("key", rng.IntN(2))
		add(schemaFact{indexLine(name, key, own), true}, [2]string{"UpdateTable", createIndexParams(name, key, own)})
	}
	return changes
}

func indexLine(name, key, projected string) string {
	return fmt.Sprintf("index %s on %s with %s", name, key, projected)
}

func createIndexParams(name, key, projected string) string {
	return fmt.Sprintf(`,"AttributeDefinitions":[{"AttributeName":%[2]q,"AttributeType":"S"}],
		"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":%[1]q,"KeySchema":[{"AttributeName":%[2]q,"KeyType":"HASH"}],
		"Projection":{"ProjectionType":"INCLUDE","NonKeyAttributes":[%[3]q]}}}]`, name, key, projected)
}

func deleteIndexParams(name string) string {
	return fmt.Sprintf(`,"GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":%q}}]`, name)
}

// checkFacts returns node i's description of the table, which must reflect all changes acknowledged so far.
func (r *schemaRound) checkFacts(i int) string {
	r.mu.Lock()
	facts := r.facts
	r.mu.Unlock()
	description := r.describe(i)
	if description == "" {
		r.tally.Count("node unavailable", len(facts))
		return ""
	}
	r.tally.Judge(len(facts))
	for _, f := range facts {
		if strings.Contains(description, f.line+"\n") != f.present {
			r.Errorf("%s lost the acknowledged change %+v of %s: %q", nodeName(i), f, r.table, description)
		}
	}
	return description
}

// describe returns a line for the TTL and each tag and index, or "" if node i is unavailable.
func (r *schemaRound) describe(i int) string {
	var d struct {
		Tags                  []struct{ Key string }
		TimeToLiveDescription struct{ AttributeName string }
		Table                 struct {
			GlobalSecondaryIndexes []struct {
				IndexName  string
				KeySchema  [1]struct{ AttributeName string }
				Projection struct{ NonKeyAttributes [1]string }
			}
		}
	}
	for _, operation := range []string{"ListTagsOfResource", "DescribeTimeToLive", "DescribeTable"} {
		body, ok := r.call(i, operation, "")
		if !ok || json.Unmarshal([]byte(body), &d) != nil {
			return ""
		}
	}
	lines := []string{"TTL " + d.TimeToLiveDescription.AttributeName}
	for _, tag := range d.Tags {
		lines = append(lines, "tag "+tag.Key)
	}
	for _, ix := range d.Table.GlobalSecondaryIndexes {
		lines = append(lines, indexLine(ix.IndexName, ix.KeySchema[0].AttributeName, ix.Projection.NonKeyAttributes[0]))
	}
	return strings.Join(lines, "\n") + "\n"
}

// checkIndexesAreUsable checks that each described index can be read, that a failed creation can be
// repeated, and that deleting a contested index frees its name.
func (r *schemaRound) checkIndexesAreUsable(description string) {
	for i := range r.c.members {
		if own := "by-" + nodeName(i); !strings.Contains(description, "index "+own) {
			r.mustCall("UpdateTable", createIndexParams(own, "a", own))
		}
	}
	for _, name := range contestedIndexes {
		if strings.Contains(description, "index "+name) {
			r.mustCall("Scan", `,"IndexName":"`+name+`"`)
		}
		r.call(0, "UpdateTable", deleteIndexParams(name)) // fails if no request got far enough
		r.mustCall("UpdateTable", createIndexParams(name, "a", "b"))
	}
}

func (r *schemaRound) mustCall(operation, params string) {
	r.Helper()
	if body, ok := r.call(0, operation, params); !ok {
		r.Fatalf("%s of %s failed on a healthy cluster: %s", operation, r.table, body)
	}
}

// call sends a request to node i. params follows the parameter that names the table.
func (r *schemaRound) call(i int, operation, params string) (body string, ok bool) {
	prefix := `{"TableName":"`
	if strings.HasSuffix(operation, "Resource") {
		prefix = `{"ResourceArn":"arn:aws:dynamodb:local:0:table/`
	}
	status, body, err := r.post(i, operation, prefix+r.table+`"`+params+"}")
	if err != nil || status >= http.StatusInternalServerError {
		r.mu.Lock()
		r.numUnavailable++
		r.mu.Unlock()
		time.Sleep(200 * time.Millisecond)
		return fmt.Sprint(body, err), false
	}
	return body, status == http.StatusOK
}

func (r *schemaRound) post(i int, operation, body string) (status int, _ string, _ error) {
	request, err := http.NewRequest(http.MethodPost, "http://"+r.c.members[i].cfg.APIAddr, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	request.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	client := http.Client{
		Transport: &http.Transport{DialContext: r.c.dialHTTP, DisableKeepAlives: true}, Timeout: 30 * time.Second,
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	reply, err := io.ReadAll(response.Body)
	return response.StatusCode, string(reply), err
}
