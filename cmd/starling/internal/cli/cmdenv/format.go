package cmdenv

import (
	"fmt"

	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

// Format is the value of --output.
type Format string

// Output formats. Env.Output is empty if --output was not given, which most commands treat as
// Table.
const (
	Table Format = "table"
	JSON  Format = "json"
	Raw   Format = "raw"
)

// String returns the format. The zero value means table.
func (o *Format) String() string {
	if *o == "" {
		return string(Table)
	}
	return string(*o)
}

// Type returns the name of the flag's value type, for help output.
func (o *Format) Type() string { return "format" }

// Set implements pflag.Value.
func (o *Format) Set(s string) error {
	switch Format(s) {
	case Table, JSON, Raw:
		*o = Format(s)
		return nil
	}
	return fmt.Errorf("must be table, json or raw")
}

// WriteJSON writes v to stdout as one line of JSON.
func (env *Env) WriteJSON(v any) error { return render.EncodeJSON(env.Stdout, render.JSONValue(v)) }
