package bulkcmd

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func TestRowsWithManyValuesNeedLittleMemory(t *testing.T) {
	line := []byte(`{"versions":[` + strings.Repeat("{},", 200_000) + `{}],`)
	for i := range 200_000 {
		line = fmt.Appendf(line, `"%d":0,`, i)
	}
	line = append(line, `"id":"k"}`...)
	explained := fmt.Appendf(nil, `{"explain":%s}`, line)
	for name, parse := range map[string]func(){
		"key":         func() { _, _ = keyFields{Partition: "ID"}.key(line) },
		"missing key": func() { _, _ = keyFields{Partition: "missing"}.key(line) },
		"explain":     func() { _, _ = parseExportLine(explained) },
		"export":      func() { _, _ = parseExportLine(line) },
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		parse()
		runtime.ReadMemStats(&after)
		if factor := int(after.TotalAlloc-before.TotalAlloc) / len(line); factor > 3 {
			t.Errorf("%s: allocated %d times the row", name, factor)
		}
	}
}
