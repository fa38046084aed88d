package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
)

// addBucketFlagToAll adds -b/--bucket to every command whose usage line starts with a BUCKET
// argument. The flag's value is inserted as the first argument, so the commands need no code for
// it. addBucketFlagToAll wraps each command's argument validation and shell completion, so it must
// be called after both are set up.
func addBucketFlagToAll(root *cobra.Command) {
	for _, cmd := range cmdflag.AllCommands(root) {
		if words := strings.Fields(cmd.Use); len(words) > 1 && strings.Trim(words[1], "[]") == "BUCKET" {
			addBucketFlag(cmd)
		}
	}
}

func addBucketFlag(cmd *cobra.Command) {
	var bucket bucketFlagValue
	cmd.Flags().VarP(&bucket, "bucket", "b", "bucket name, as an alternative to the BUCKET argument")
	validate, run, complete := cmd.Args, cmd.RunE, cmd.ValidArgsFunction
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := bucket.checkGivenOnce(cmd, args); err != nil {
			return &cmdenv.UsageError{Err: err, Command: cmd.CommandPath()}
		}
		return validate(cmd, bucket.prependToArgs(args))
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, bucket.prependToArgs(args)) }
	if complete == nil {
		return
	}
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, toComplete string) ([]cobra.Completion,
		cobra.ShellCompDirective) {
		return complete(cmd, bucket.prependToArgs(args), toComplete)
	}
	// Complete the value of --bucket in the same way as the BUCKET argument. The registration
	// cannot fail, because the flag exists and has no completion function yet.
	_ = cmd.RegisterFlagCompletionFunc("bucket",
		func(cmd *cobra.Command, _ []string, toComplete string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return complete(cmd, nil, toComplete)
		})
}

// bucketFlagValue is the value of a --bucket flag that replaces a BUCKET argument.
type bucketFlagValue struct {
	name         string // empty if the flag was not given
	previousName string // the previous value, if the flag was repeated with a different one
}

// String returns the bucket name, or "" if the flag was not given.
func (b *bucketFlagValue) String() string { return b.name }

// Type returns the name of the flag's value type, for help output.
func (b *bucketFlagValue) Type() string { return "string" }

// Set implements pflag.Value. It rejects an empty name, which usually comes from an unset shell
// variable. A command whose bucket is optional would otherwise silently run on the default bucket
// or on all buckets.
func (b *bucketFlagValue) Set(name string) error {
	if name == "" {
		return errors.New("the bucket name must not be empty")
	}
	if name != b.name {
		b.name, b.previousName = name, b.name
	}
	return nil
}

// checkGivenOnce returns an error if the command line names the bucket more than once.
func (b *bucketFlagValue) checkGivenOnce(cmd *cobra.Command, args []string) error {
	if b.previousName != "" {
		return fmt.Errorf("--bucket is given twice (%q and %q), but the command accepts only one bucket",
			b.previousName, b.name)
	}
	// With --bucket, a command takes one argument fewer than its usage line shows, so a full count
	// means that BUCKET was given too. Two commands take any number of arguments and are exempt:
	// "query --index", and "index create" if its second argument is a FIELD (which starts with a
	// slash), as in "index create -b users by-email /email".
	variadic := cmd.Flags().Changed("index") ||
		strings.HasSuffix(cmd.Use, "FIELD...") && len(args) > 1 && strings.HasPrefix(args[1], "/")
	if _, maxArgs := declaredArguments(cmd); b.name != "" && !variadic && len(args) >= maxArgs {
		return fmt.Errorf("too many arguments: --bucket already specifies bucket %q, so omit the BUCKET argument",
			b.name)
	}
	return nil
}

// prependToArgs returns args with the bucket inserted first, or args unchanged if the flag was not
// given.
func (b *bucketFlagValue) prependToArgs(args []string) []string {
	if b.name == "" {
		return args
	}
	return append([]string{b.name}, args...)
}
