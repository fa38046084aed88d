package cmdflag

import (
	"reflect"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/internal/encoding/timespan"
)

// durationFlag wraps a flag defined with pflag's DurationVar so that it accepts the syntax of
// timespan.Parse, which includes days (7d).
type durationFlag struct{ pflag.Value }

// Set implements pflag.Value.
func (f durationFlag) Set(text string) error {
	d, err := timespan.Parse(text)
	if err != nil {
		return err
	}
	return f.Value.Set(d.String())
}

// AllowDaysInDurations makes every DurationVar flag of root and its subcommands accept values such
// as 7d.
func AllowDaysInDurations(root *cobra.Command) {
	for _, cmd := range AllCommands(root) {
		cmd.Flags().VisitAll(allowDaysInFlag)
		cmd.PersistentFlags().VisitAll(allowDaysInFlag)
	}
}

// pflagDurationType is the value type of a DurationVar flag, which pflag does not export.
var pflagDurationType = func() reflect.Type {
	var sample pflag.FlagSet
	sample.Duration("sample", 0, "")
	return reflect.TypeOf(sample.Lookup("sample").Value)
}()

// allowDaysInFlag wraps a DurationVar flag in a durationFlag. It leaves other flags unchanged.
func allowDaysInFlag(f *pflag.Flag) {
	if reflect.TypeOf(f.Value) != pflagDurationType {
		return
	}
	f.Value = durationFlag{f.Value}
	if f.DefValue == "0s" {
		f.DefValue = "0" // for a custom type, pflag hides a default of "0" in help, but not "0s"
	}
}
