package main

import (
	"reflect"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/internal/timespan"
)

// durationFlag extends a flag defined with pflag's DurationVar to the syntax of timespan.Parse.
type durationFlag struct{ pflag.Value }

// Set parses the flag.
func (f durationFlag) Set(text string) error {
	d, err := timespan.Parse(text)
	if err != nil {
		return err
	}
	return f.Value.Set(d.String())
}

// acceptDays makes every DurationVar flag of root and its subcommands accept values such as 7d.
func acceptDays(root *cobra.Command) {
	var sample pflag.FlagSet
	sample.Duration("sample", 0, "")
	plain := reflect.TypeOf(sample.Lookup("sample").Value) // pflag does not export the type
	extend := func(f *pflag.Flag) {
		if reflect.TypeOf(f.Value) != plain {
			return
		}
		f.Value = durationFlag{f.Value}
		if f.DefValue == "0s" {
			f.DefValue = "0" // for a custom type, help omits a zero default only in this spelling
		}
	}
	for _, cmd := range everyCommand(root) {
		cmd.Flags().VisitAll(extend)
		cmd.PersistentFlags().VisitAll(extend)
	}
}
