package itemcmd

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// suggestedCommandLine builds a starling command line to suggest to the user. verb is the
// subcommand, such as "put". Its arguments are the item's partition key and, unless it is empty,
// value. suggestedCommandLine adds --addr, -b and --sort as needed to locate the item, followed by
// flags.
func (f *requestFlags) suggestedCommandLine(verb string, key client.Key, value string, flags ...string) string {
	arguments := []string{render.ShellQuote(key.Partition)}
	if value != "" {
		arguments = append(arguments, value)
	}
	locator := connectionFlags(f.env)
	if f.bucket != defaultBucket {
		locator = append(locator, "-b", render.ShellQuote([]byte(f.bucket)))
	}
	if len(key.Sort) > 0 {
		locator = append(locator, "--sort", render.ShellQuote(key.Sort))
	}
	flags = append(locator, flags...)
	words := append([]string{"starling", verb}, arguments...)
	words = append(words, flags...)
	if strings.HasPrefix(string(key.Partition), "-") {
		words = append([]string{"starling", verb}, flags...)
		words = append(append(words, "--"), arguments...)
	}
	return strings.Join(words, " ")
}

// connectionFlags is env.ConnectionFlags, quoted for a shell.
func connectionFlags(env *cmdenv.Env) []string {
	flags := env.ConnectionFlags()
	for i, flag := range flags {
		flags[i] = shellquote.Word(flag)
	}
	return flags
}

// resolveSiblingsCommand returns the command line that replaces an item's siblings with one value.
func (f *requestFlags) resolveSiblingsCommand(key client.Key, context client.Context) string {
	return f.suggestedCommandLine("put", key, "VALUE", "--context", context.String())
}

// sortKeyAdvice helps a user who may have forgotten --sort. If key has no sort key but other items
// exist under its partition key, it returns advice on how to select them. Otherwise it returns "".
// The check costs a read, so it is skipped in non-interactive use.
func sortKeyAdvice(ctx context.Context, env *cmdenv.Env, c *client.Client, bucket string, key client.Key) string {
	if len(key.Sort) > 0 || env.Output != "" || !env.IsTerminal(env.Err) {
		return ""
	}
	for page, err := range c.Query(ctx, bucket, key.Partition, client.Range{Limit: 1}) {
		if err != nil {
			break // the advice is optional, so ignore the error
		}
		if len(page.Items) > 0 {
			words := append([]string{"starling query"}, connectionFlags(env)...)
			words = append(words, shellquote.Positional(bucket, string(key.Partition)))
			return "The items with this partition key have sort keys. Use --sort to select an item. " +
				"To list the items, run:\n  " + strings.Join(words, " ")
		}
	}
	return ""
}

// bucketWarningTimeout limits how long warnIfBucketName can delay a command.
const bucketWarningTimeout = 2 * time.Second

// warnIfBucketName helps a user who passed a bucket as an argument, as query and scan expect, to a
// command that takes it from --bucket. It prints a warning for each of keys that is the name of a
// bucket. The check costs one request, and is skipped if --bucket is given or the output is for a
// program.
func (f *requestFlags) warnIfBucketName(cmd *cobra.Command, c *client.Client, keys ...client.Key) {
	if f.env.Output != cmdenv.JSON && f.env.Output != cmdenv.Raw {
		f.warnOfBucketNames(bucketNamesAmong(cmd, c, keys))
	}
}

func (f *requestFlags) warnOfBucketNames(names []string) {
	for _, name := range names {
		f.env.Notef("Warning: %q is treated as a key in bucket %s. To use the bucket with that name, pass -b %s.",
			name, f.bucket, render.ShellQuote([]byte(name)))
	}
}

// rejectBucketName is like warnIfBucketName for a delete. It fails if the arguments look like BUCKET KEY,
// because the command would then delete that key from another bucket.
func (f *requestFlags) rejectBucketName(cmd *cobra.Command, c *client.Client, keys []client.Key) error {
	if len(keys) == 1 {
		f.warnIfBucketName(cmd, c, keys...)
		return nil
	}
	names := bucketNamesAmong(cmd, c, keys)
	if first := string(keys[0].Partition); slices.Contains(names, first) {
		return cmdenv.Usagef("%q is the name of a bucket, but every argument is a key. To delete from that bucket, "+
			"pass -b %s. To delete these keys from bucket %s, pass -b %[3]s", first, render.ShellQuote([]byte(first)), f.bucket)
	}
	f.warnOfBucketNames(names)
	return nil
}

// bucketNamesAmong returns the keys that are names of buckets, unless --bucket is given.
func bucketNamesAmong(cmd *cobra.Command, c *client.Client, keys []client.Key) (names []string) {
	if cmd.Flags().Changed("bucket") {
		return nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), bucketWarningTimeout)
	defer cancel()
	buckets, _ := c.ListBuckets(ctx) // a guess at a typing mistake must not make the command less available
	for _, b := range buckets {
		if slices.ContainsFunc(keys, func(k client.Key) bool { return string(k.Partition) == b.Name }) {
			names = append(names, b.Name)
		}
	}
	return names
}

// printableBucket returns the name of the bucket in a form that is safe to print on a terminal.
func (f *requestFlags) printableBucket() string { return humanize.Printable([]byte(f.bucket)) }
