package stream

import "testing"

// Head.Marks is indexed by the text of the keys. If two nodes stored different text for one item, its
// records would be published twice.
func TestStoredBacklogKeepsItsMark(t *testing.T) {
	keys := []byte("{\"k\":{\"S\":\"<\u2028\u2029>\"}}")
	backlog := Backlog{Stream: 1, Keys: keys, Records: []Record{{ID: "a", Event: "INSERT"}}, Item: keys}
	var head Head
	head.Publish(Batch{Items: []Backlog{backlog}})
	stored, err := ParseValue(backlog.Value())
	if err != nil {
		t.Fatal(err)
	}
	if head.Marks[string(stored.Keys)] != "a" {
		t.Errorf("the keys %q have no mark in %q", stored.Keys, head.Marks)
	}
}
