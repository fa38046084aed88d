package bulkcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// exportSummary holds the fields of a summary manifest that place an export in a chain. A chain is an
// optional full export, followed by incremental exports that each begin where the previous one ends.
type exportSummary struct {
	TableArn, TableID      string
	ExportType, OutputView string
	// A full export has ExportTime. An incremental export covers [ExportFromTime, ExportToTime).
	ExportTime, ExportFromTime, ExportToTime time.Time

	dir string // the directory of the manifests
}

// outputViews lists the views in which a record without a new image is a delete. AWS's documentation
// uses both spellings of the first.
var outputViews = []string{"NEW_IMAGE", "NEW_IMAGES", "NEW_AND_OLD_IMAGES"}

func parseExportSummary(dir string, text []byte) (exportSummary, error) {
	s := exportSummary{dir: dir}
	if err := json.Unmarshal(text, &s); err != nil {
		return s, err
	}
	switch {
	case s.TableArn == "":
		return s, errors.New("tableArn is missing")
	case s.ExportType == "" || s.ExportType == fullExport:
		if s.ExportTime.IsZero() {
			return s, errors.New("exportTime is missing")
		}
	case !s.isIncremental():
		return s, fmt.Errorf("exportType is %.40q, expected %s or %s", s.ExportType, fullExport, incrementalExport)
	case s.ExportFromTime.IsZero() || !s.ExportToTime.After(s.ExportFromTime):
		return s, errors.New("an incremental export needs an exportFromTime and a later exportToTime")
	case !slices.Contains(outputViews, s.OutputView):
		return s, fmt.Errorf("outputView is %.40q, expected NEW_IMAGE or NEW_AND_OLD_IMAGES", s.OutputView)
	}
	return s, nil
}

func (s exportSummary) isIncremental() bool { return s.ExportType == incrementalExport }

// end returns the time whose state a table has after the export has been applied.
func (s exportSummary) end() time.Time {
	if s.isIncremental() {
		return s.ExportToTime
	}
	return s.ExportTime
}

// compare orders exports by their ends. A full export follows an increment that ends at its time.
func (s exportSummary) compare(other exportSummary) int {
	return cmp.Or(s.end().Compare(other.end()), other.ExportFromTime.Compare(s.ExportFromTime))
}

// checkFollows returns an error unless s is the export that comes directly after previous.
func (s exportSummary) checkFollows(previous exportSummary) error {
	from, end := s.ExportFromTime, previous.end()
	switch {
	case s.TableArn != previous.TableArn || s.TableID != previous.TableID:
		return fmt.Errorf("the exports are of different tables: %s is of %.300q (ID %.40q), and %s is of %.300q "+
			"(ID %.40q); name only the exports of one table",
			previous.dir, previous.TableArn, previous.TableID, s.dir, s.TableArn, s.TableID)
	case !s.isIncremental():
		return fmt.Errorf("wrong order: the full export %s follows %s, but it must come first, because it has "+
			"no deletes; name one full export, and then the incremental exports after it", s.dir, previous.dir)
	case !s.end().After(end):
		return fmt.Errorf("wrong order: %s ends at %s, but it follows %s, which ends at %s; "+
			"name each export once, from the oldest to the newest",
			s.dir, formatExportTime(s.end()), previous.dir, formatExportTime(end))
	case from.After(end):
		return fmt.Errorf("gap between the exports: %s ends at %s, but the next one, %s, begins at %s; "+
			"add the incremental export of that period", previous.dir, formatExportTime(end), s.dir, formatExportTime(from))
	case from.Before(end) && !from.Equal(end.Truncate(time.Second)):
		return fmt.Errorf("the exports overlap, which can lose deletes: %s ends at %s, but the next one, %s, "+
			"begins at %s; use an incremental export that begins exactly at that end",
			previous.dir, formatExportTime(end), s.dir, formatExportTime(from))
	}
	return nil
}

// checkChain returns an error unless the exports form a chain in the given order.
//
// An increment has no record of an item that was both created and deleted in its period, so an overlap can
// leave that item in the table. However, an export can end at any millisecond, and the AWS CLI rounds the
// start of the next one down to a second. With allowPartial, that overlap causes only a warning.
func checkChain(exports []chainExport, allowPartial bool) (warnings []string, _ error) {
	// Exports that are merely swapped would otherwise be reported as a gap.
	for n := 1; n < len(exports); n++ {
		if !exports[n].end().After(exports[n-1].end()) {
			return nil, exports[n].checkFollows(exports[n-1].exportSummary)
		}
	}
	for n := 1; n < len(exports); n++ {
		previous, next := exports[n-1], exports[n]
		if err := next.checkFollows(previous.exportSummary); err != nil {
			return nil, err
		}
		overlap := previous.end().Sub(next.ExportFromTime)
		if overlap == 0 {
			continue
		}
		problem := fmt.Sprintf("%s begins %v before the end of %s, so an item that was created in that time and "+
			"deleted before %s would remain in the table", next.dir, overlap, previous.dir, formatExportTime(next.end()))
		if !allowPartial {
			return nil, fmt.Errorf("%s; request the exports at whole seconds, or add --allow-partial", problem)
		}
		warnings = append(warnings, problem)
	}
	return warnings, nil
}

// formatExportTime formats t like a manifest does.
func formatExportTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
