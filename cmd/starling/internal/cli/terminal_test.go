package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"unicode/utf8"

	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/test/memcluster"
)

func TestStoredTextCannotControlTheTerminal(t *testing.T) {
	const text = "a\x1b[31m\x1b]0;title\a\r\u009b2J\x7f\u202ez"
	synctest.Test(t, func(t *testing.T) {
		piped := cli{cluster: memcluster.Start(t, 1)}
		piped.mustRun(t, "set", text, text, "--sort", text)
		piped.mustRun(t, "set", "binary", "\x9b2J")
		terminal := piped
		terminal.isTerminal = true
		for _, command := range [][]string{
			{"export", "default"}, {"scan"}, {"query", "default", text}, {"get", text, "--sort", text},
			{"export", text}, {"import", "default", text}, {"get", "--" + text},
		} {
			for _, format := range [][]string{nil, {"-o", "table"}, {"-o", "raw"}, {"-o", "json"}} {
				r := terminal.run(t, append(format, command...)...)
				output := r.out
				if r.code != 0 { // otherwise stderr has the progress bar
					output += r.stderr
				}
				if output == "" || strings.ContainsAny(output, "\x1b\a\r\u009b\x7f\u202e") || !utf8.ValidString(output) {
					t.Errorf("%q %q printed %q", command, format, output)
				}
			}
		}
		var item render.Item
		err := json.Unmarshal([]byte(terminal.mustRun(t, "get", text, "--sort", text, "-o", "json")), &item)
		if err != nil || *item.Versions[0].Value != text {
			t.Errorf("the JSON on a terminal has another value: %+v, %v", item, err)
		}
		if got := piped.mustRun(t, "export", "default"); !strings.Contains(got, text+"\n") || !strings.Contains(got, "\x9b2J\n") {
			t.Errorf("a pipe received %q", got)
		}
		if got := piped.mustRun(t, "export", "default", "-o", "json"); !strings.Contains(got, "\u009b2J\x7f\u202ez") {
			t.Errorf("a pipe received the JSON %q", got)
		}
	})
}

// ordinaryTexts contain characters that unicode.IsPrint rejects.
var ordinaryTexts = []string{
	"\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645", "\u0915\u094d\u200d\u0937", "\u200f\u05e9\u05dc\u05d5\u05dd",
	"\U0001f469\u200d\U0001f4bb", "\U0001fae9", "Donau\u00addampfer", "10\u00a0km", "\u5c71\u7530\u3000\u592a\u90ce",
	"\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f",
}

func TestCommandsShowTextAsText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1), isTerminal: true}
		for _, text := range ordinaryTexts {
			c.mustRun(t, "set", text, text)
			if got := c.mustRun(t, "get", text); got != text+"\n" {
				t.Errorf("get printed %+q, want %+q", got, text)
			}
			if got := c.mustRun(t, "scan"); strings.Count(got, text) != 2 {
				t.Errorf("scan printed %+q, want %+q", got, text)
			}
		}
	})
}
