package cmdenv

import (
	"fmt"
	"regexp"

	"github.com/spf13/pflag"

	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/node/config"
)

// ServerFlags holds the flags of a command that takes a node's settings.
type ServerFlags struct {
	flags *pflag.FlagSet
	file  string
}

// AddServerFlags defines --config and a flag for each setting.
func AddServerFlags(flags *pflag.FlagSet) *ServerFlags {
	s := &ServerFlags{flags: flags}
	config.AddFlags(flags)
	flags.StringVar(&s.file, "config", "", "YAML configuration file (env STARLING_CONFIG)")
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "join" { // the only flag whose values add up
			f.Value = &recordedValue{Value: f.Value}
		}
	})
	return s
}

// Load returns the settings, and a warning for each value that a repetition of its flag has replaced. Wrappers
// append flags to override their defaults, so a repetition is not an error. If the settings are invalid, Load
// prints the warnings itself, because they may explain the error.
func (s *ServerFlags) Load(env *Env) (_ config.Config, warnings []string, _ error) {
	s.flags.Visit(func(f *pflag.Flag) {
		v, ok := f.Value.(*recordedValue)
		if !ok {
			return
		}
		for _, value := range v.history {
			if value != v.String() {
				warnings = append(warnings, fmt.Sprintf("--%s is repeated, so %s is ignored in favor of %s",
					f.Name, quoteUnlessSecret(value), quoteUnlessSecret(v.String())))
			}
		}
	})
	c, err := config.Load(s.flags, env.Environ, s.file)
	if err != nil {
		for _, warning := range warnings {
			env.Notef("Warning: %s", warning)
		}
		return c, nil, err
	}
	return c, warnings, nil
}

// recordedValue remembers every value that a flag has had.
type recordedValue struct {
	pflag.Value
	history []string
}

func (v *recordedValue) Set(text string) error {
	err := v.Value.Set(text)
	v.history = append(v.history, v.String())
	return err
}

// secretPattern matches a URL with a password or with a query that is not known to be harmless.
var secretPattern = regexp.MustCompile(`@|%40|^https?:.*\?`)

func quoteUnlessSecret(value string) string {
	if secretPattern.MatchString(value) || keyfile.LooksLikeSecret(value) {
		return "a value that may contain a secret"
	}
	return fmt.Sprintf("%q", value)
}
