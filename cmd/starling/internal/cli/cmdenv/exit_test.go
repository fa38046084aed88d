package cmdenv

import (
	"errors"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestExitCodes(t *testing.T) {
	for err, want := range map[error]int{
		client.ErrConnect: ExitConnect, client.ErrPermission: ExitPermission, client.ErrNotFound: ExitNotFound,
		client.ErrQuorum: ExitNoQuorum, client.ErrOutcomeUnknown: ExitOutcomeUnknown,
		client.ErrTooOld: ExitPrecondition,
		errors.Join(client.ErrQuorum, client.ErrOutcomeUnknown):       ExitOutcomeUnknown,
		errors.Join(client.ErrOutcomeUnknown, client.ErrConnect):      ExitOutcomeUnknown,
		errors.Join(client.ErrConnect, client.ErrPermission):          ExitPermission,
		errors.Join(client.ErrOutcomeUnknown, client.ErrPermission):   ExitOutcomeUnknown,
		errors.Join(client.ErrUnsupported, client.ErrInvalidArgument): ExitUsage,
		Usagef("x"): ExitUsage, io.EOF: ExitFailed, &SilentError{Code: 5}: ExitNotFound,
	} {
		if got := ExitCode(err); got != want {
			t.Errorf("%v: %d, want %d", err, got, want)
		}
	}
}

// TestReasonsAreDocumented checks that docs/reference/errors.md lists every reason that clients can
// receive, with the correct exit code.
func TestReasonsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../../../docs/reference/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[string]int{}
	for _, row := range regexp.MustCompile("(?m)^\\| (`[A-Z_`, ]+`) \\| .* \\| (\\d+)[^|]* \\|$").FindAllStringSubmatch(string(page), -1) {
		code, err := strconv.Atoi(row[2])
		if err != nil {
			t.Fatal(err)
		}
		for reason := range strings.SplitSeq(strings.ReplaceAll(row[1], "`", ""), ", ") {
			documented[reason] = code
		}
	}
	for name := range pb.Reason_value {
		reason := strings.TrimPrefix(name, "REASON_")
		if reason == "UNSPECIFIED" || reason == "STALE_EPOCH" { // used only between nodes
			continue
		}
		code, is := documented[reason]
		if got := ExitCode(&client.Error{Reason: reason}); !is || got != code {
			t.Errorf("%s leads to exit code %d, but the docs list %d (documented: %t)", reason, got, code, is)
		}
	}
	if got := ExitCode(&client.Error{Reason: "ARCHIVE", Code: codes.NotFound}); got != ExitNotFound {
		t.Errorf("a time that the archive does not have leads to exit code %d", got)
	}
}
