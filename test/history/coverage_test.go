package history

import (
	"encoding/json"
	"testing"
)

func TestCoverageSumsRuns(t *testing.T) {
	var run, decoded, all Coverage
	run.Judge("durable", 5)
	run.Excuse("durable", "purged", 2)
	run.Excuse("durable", "lost disk", 0)
	run.Excuse("linear", "lost disk", 1)
	run.Reach("purge", 0)
	encoded, err := json.Marshal(&run)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(encoded, &decoded); err != nil {
		t.Fatal(err)
	}
	all.Add("", &run)
	all.Add("", &decoded)
	all.Add("restored ", &run)
	all.Add("", nil)
	const want = `checker durable: 10 judged, 4 excused (purged)
checker linear: 0 judged, 2 excused (lost disk)
checker restored durable: 5 judged, 2 excused (purged)
checker restored linear: 0 judged, 1 excused (lost disk)
path purge: 0
`
	if got := all.String(); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}
