package cmdflag

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// AddAlias registers alias as a second name for the flag called name, which cmd must already
// define. Help lists the alias with the same type and default. Setting the alias also marks the
// original flag as changed, and giving the two names different values is a usage error.
func AddAlias(cmd *cobra.Command, name, alias string) {
	flag := cmd.Flags().Lookup(name)
	// Let a duration flag accept days (7d) before wrapping its value. AllowDaysInDurations, which
	// does this for other flags, would not recognize the wrapped value as a duration.
	allowDaysInFlag(flag)
	primary := &aliasedValue{Value: flag.Value, name: name, flag: flag}
	secondary := &aliasedValue{Value: flag.Value, name: alias, flag: flag, counterpart: primary}
	primary.counterpart = secondary
	flag.Value = primary
	cmd.Flags().AddFlag(&pflag.Flag{
		Name: alias, Usage: "alias of --" + name, Value: secondary,
		DefValue: flag.DefValue, NoOptDefVal: flag.NoOptDefVal,
	})
}

// aliasedValue wraps the value that a flag shares with its alias. Each of the two names has its own
// wrapper, which records the value given under that name, so that CheckAliases can detect
// conflicting values.
type aliasedValue struct {
	pflag.Value
	name string
	flag *pflag.Flag // the original flag, not the alias
	// counterpart is the wrapper for the flag's other name.
	counterpart *aliasedValue
	lastValue   *string // the last value given under this name, or nil
}

// Set parses the flag and records its value for CheckAliases.
func (v *aliasedValue) Set(text string) error {
	if err := v.Value.Set(text); err != nil {
		return err
	}
	value := v.String()
	v.lastValue, v.flag.Changed = &value, true
	return nil
}

// CheckAliases returns a usage error if a flag and its alias were given different values.
func CheckAliases(cmd *cobra.Command) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		v, ok := f.Value.(*aliasedValue)
		if ok && f != v.flag && v.lastValue != nil && v.counterpart.lastValue != nil &&
			*v.lastValue != *v.counterpart.lastValue {
			err = cmdenv.Usagef("--%s %s conflicts with --%s %s: they are two names for the same flag, so use only one",
				v.name, *v.lastValue, v.counterpart.name, *v.counterpart.lastValue)
		}
	})
	return err
}
