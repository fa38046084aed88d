package client

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"
)

// persistedValues holds the client types that an application may persist or send to another process.
type persistedValues struct {
	Context   Context
	RequestID RequestID
	Level     Level
}

// Contexts, request IDs and levels round-trip through JSON.
func TestPersistedValuesJSON(t *testing.T) {
	id := RequestID{1, 2, 3, 4, 5, 6, 0x70, 8, 0x80}
	want := persistedValues{ContextFromBytes([]byte("\x01seen\xff")), id, LocalQuorum}
	text, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	const now = `{"Context":"AXNlZW7_","RequestID":"01020304-0506-7008-8000-000000000000","Level":"local_quorum"}`
	if string(text) != now {
		t.Errorf("%s", text)
	}
	for from, want := range map[string]persistedValues{
		now: want,
		`{"Context":"","RequestID":"","Level":"default"}`: {},
		`{"Level":"5"}`: {Level: Replicas(5)},
		`{"Context":null,"RequestID":null,"Level":null}`: {},
	} {
		var got persistedValues
		if err := json.Unmarshal([]byte(from), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", from, got, err)
		}
	}
	for _, from := range []string{`{"Context":"*"}`, `{"Context":5}`, `{"RequestID":"x"}`, `{"RequestID":"0102"}`,
		`{"Level":"most"}`, `{"Level":{}}`,
		`{"Context":{}}`, `{"RequestID":[1,2,3,4,5,6,112,8,128,0,0,0,0,0,0,0]}`, `{"Level":-4}`} {
		if err := json.Unmarshal([]byte(from), &persistedValues{}); err == nil {
			t.Errorf("invalid input %s was accepted", from)
		}
	}
}

// An Error with only Reason set, as an application's test might build, matches the right sentinel
// errors.
func TestErrorLiteralMatchesSentinels(t *testing.T) {
	var err error = &Error{Reason: "QUORUM_UNAVAILABLE"}
	if !errors.Is(err, ErrQuorum) || !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("%v matches the wrong errors", err)
	}
}
