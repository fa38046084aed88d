package outages

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/requests"
)

// step is a request and its result.
type step struct {
	// name is one of requests.Types, unless call is set.
	name string
	// input holds the JSON members of the request; for HTTP routes, see sendRoute. It can use $variables.
	input string
	call  func(context.Context, *fixture) (string, error)
	// want is a regular expression for the reply. Its named groups set variables.
	want string
	// polls is set if the result depends on background work. Other steps get only one attempt.
	polls bool
	// revokes is set if the step takes access away. It is then recorded, but has an unknown outcome unless the faulty
	// node confirms it.
	revokes bool
}

func revocation(s step) step {
	s.revokes = true
	return s
}

func do(name, input, want string) step { return step{name: name, input: input, want: want} }
func await(name, input, want string) step {
	return step{name: name, input: input, want: want, polls: true}
}

// exception is a step that does not succeed until a dead node returns.
type exception struct {
	step
	// row begins its row in the manual's table.
	row string
	// meanwhile matches the reply during the outage, and doctor matches a finding.
	meanwhile, doctor string
}

// script is a series of steps on one cluster.
type script struct {
	name  string
	zones []string
	// before runs on the healthy cluster, and during beside either fault.
	before, during []step
	exceptions     []exception
	// outage is how long the exceptions wait. It is longer than they take on a healthy cluster.
	outage time.Duration
	// ifDead runs last, and only beside a dead node.
	ifDead []step
}

// patience is the time that background work may take.
const patience = 10 * time.Minute

func (f *fixture) try(s step) (reply string, ok bool) {
	reply, ok = f.send(s, s.want)
	return reply, ok || s.revokes && strings.Contains(reply, "the change is recorded, but "+f.Name(faulty)+" did not confirm it")
}

func (f *fixture) run(steps ...step) {
	for _, s := range steps {
		start := time.Now()
		reply, ok := f.try(s)
		for !ok && s.polls && time.Since(start) < patience {
			time.Sleep(time.Second + time.Since(start)/10)
			reply, ok = f.try(s)
		}
		if !ok {
			f.t.Errorf("%s %.100s: want %s, got %.3000s", s.name, s.input, s.want, reply)
		}
	}
}

func forEachScript(t *testing.T, run func(*fixture, script)) {
	t.Parallel()
	for _, s := range scripts() {
		t.Run(s.name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				f := newFixture(t, s.zones...)
				f.run(s.before...)
				run(f, s)
			})
		})
	}
}

func TestBesideDeadNode(t *testing.T) {
	forEachScript(t, func(f *fixture, s script) {
		f.Crash(faulty)
		f.run(await("Cluster.Status", ``, `LIVENESS_DEAD`))
		f.run(s.during...)
		f.run(s.ifDead...)
		if len(s.exceptions) == 0 {
			return
		}
		time.Sleep(s.outage)
		for _, e := range s.exceptions {
			e.want, e.polls = e.meanwhile, false
			f.run(e.step, runDoctor(e.doctor))
		}
		f.Start(faulty)
		for _, e := range s.exceptions {
			f.run(e.step)
		}
	})
}

func TestBesideSlowNode(t *testing.T) {
	forEachScript(t, func(f *fixture, s script) {
		f.Starve(faulty, 200*time.Millisecond, 1500*time.Millisecond)
		time.Sleep(10 * time.Second) // the others begin to suspect it
		f.run(s.during...)
		for _, e := range s.exceptions {
			f.run(e.step)
		}
	})
}

func TestEveryRequestTypeIsListed(t *testing.T) {
	listed := map[string]bool{}
	for _, s := range scripts() {
		for _, step := range s.during {
			listed[step.name] = true
		}
		for _, e := range s.exceptions {
			listed[e.name] = true
		}
	}
	all := requests.Types(t)
	for _, name := range all {
		if !listed[name] {
			t.Errorf("no script runs %q during an outage", name)
		}
	}
	for _, name := range []string{"Cluster.Status", "GetItem", "GET /items"} {
		if !slices.Contains(all, name) {
			t.Errorf("the list of request types lacks %q", name)
		}
	}
}

func TestExceptionsAreInTheManual(t *testing.T) {
	const page = "../../docs/operate/node-down.md"
	text := strings.NewReplacer("[", "", "`", "").Replace(string(must(os.ReadFile(page))))
	for _, s := range scripts() {
		for _, e := range s.exceptions {
			if e.row == "" || !strings.Contains(text, "\n| "+e.row) {
				t.Errorf("%s waits for a dead node, but %s has no row %q", e.name, page, e.row)
			}
		}
	}
}
