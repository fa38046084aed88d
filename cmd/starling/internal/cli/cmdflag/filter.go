package cmdflag

import "github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"

// Filter is the value of a flag that narrows a destructive command or a grant, such as --prefix. An
// unset shell variable or a second occurrence of the flag must not widen the command.
type Filter struct {
	value []byte // nil if the flag was not given
	// replaced is an earlier, different value of the flag, or nil.
	replaced []byte
}

// String implements pflag.Value.
func (f *Filter) String() string { return string(f.value) }

// Type implements pflag.Value.
func (f *Filter) Type() string { return "string" }

// Set implements pflag.Value.
func (f *Filter) Set(text string) error {
	if f.value != nil && string(f.value) != text {
		f.replaced = f.value
	}
	f.value = []byte(text)
	return nil
}

// Bytes returns the value, or nil if the flag was not given. It returns a usage error if the value is
// empty or ambiguous. For that error, name is the flag and alternative tells how to select everything.
func (f *Filter) Bytes(name, alternative string) ([]byte, error) {
	switch {
	case f.replaced != nil:
		return nil, cmdenv.Usagef("%s is given twice (%q and %q), but the command accepts only one value",
			name, f.replaced, f.value)
	case f.value != nil && len(f.value) == 0:
		return nil, cmdenv.Usagef("%s is empty; %s", name, alternative)
	}
	return f.value, nil
}
