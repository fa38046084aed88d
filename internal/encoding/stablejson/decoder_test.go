package stablejson

import (
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// readObject reads the names of an object as tokens and its members as values. It returns io.EOF if the
// input is exactly one object.
func readObject(r io.Reader) error {
	d := NewDecoder(r)
	_, err := d.Token()
	for err == nil && d.More() {
		if _, err = d.Token(); err == nil {
			_, err = d.Value()
		}
	}
	if err == nil {
		_, err = d.Token() // the closing brace
	}
	if err == nil {
		_, err = d.Token()
	}
	return err
}

const sampleObject = `{ "a" : [1, {}], "\u00e9":"\ud83d\ude00\n" ,"c":-1.5e3,"d":null}`

func TestDecoderReportsWhyInputEnds(t *testing.T) {
	errRead := errors.New("read failed")
	for n := 1; n < len(sampleObject); n++ {
		text := sampleObject[:n]
		for end, want := range map[error]error{io.EOF: io.ErrUnexpectedEOF, errRead: errRead} {
			if err := readObject(io.MultiReader(strings.NewReader(text), iotest.ErrReader(end))); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", text, err, want)
			}
		}
	}
}

func TestDecoderAcceptsOnlyValidJSON(t *testing.T) {
	for i := 1; i <= len(sampleObject); i++ {
		for _, edit := range strings.Split("|{|}|[|]|,|:|\"|\\| |0|\x00|\xff", "|") {
			for _, resume := range []int{i, min(i+1, len(sampleObject))} {
				text := sampleObject[:i] + edit + sampleObject[resume:]
				if err := readObject(strings.NewReader(text)); errors.Is(err, io.EOF) != json.Valid([]byte(text)) {
					t.Errorf("%q: got %v, which contradicts json.Valid", text, err)
				}
			}
		}
	}
}

func TestDepthIncludesEnclosingValues(t *testing.T) {
	const maxDepth = 10000 // the nesting limit of encoding/json
	for depth, want := range map[int]bool{maxDepth - 1: true, maxDepth: false, maxDepth + 1: false} {
		text := `{"a":` + strings.Repeat("[", depth) + `"[{"` + strings.Repeat("]", depth) + "}"
		if err := readObject(strings.NewReader(text)); errors.Is(err, io.EOF) != want {
			t.Errorf("depth %d: got %v, want accepted = %t", depth, err, want)
		}
	}
}
