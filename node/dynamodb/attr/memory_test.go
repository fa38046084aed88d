package attr

import (
	"runtime"
	"strconv"
	"strings"
	"testing"
)

// series joins n copies of pattern with commas. In each copy, it replaces @ with a short distinct
// name, and # with a distinct number.
func series(pattern string, n int) string {
	copies := make([]string, n)
	for i := range copies {
		named := strings.ReplaceAll(pattern, "@", strconv.FormatInt(int64(i), 36))
		copies[i] = strings.ReplaceAll(named, "#", strconv.Itoa(i+1))
	}
	return strings.Join(copies, ",")
}

// measureParse returns the bytes that ParseItem allocates, and its error.
func measureParse(data []byte) (uint64, error) {
	var before, after runtime.MemStats
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // starting a thread allocates
	runtime.ReadMemStats(&before)
	_, err := ParseItem(data)
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc, err
}

func TestParsingAllocatesASmallMultipleOfTheInput(t *testing.T) {
	const list, object = `{"a":{"L":[*]}}`, `{"a":{"M":{*}}}`
	nest := func(opening, closing string) string {
		return strings.Repeat(opening, 30) + `{"S":""}` + strings.Repeat(closing, 30)
	}
	for _, c := range []struct {
		name, item, element string
		multiple            float64
	}{
		{"list", list, `{"S":""}`, 12},
		{"short lists", list, `{"L":[` + series(`{"S":""}`, 17) + `]}`, 12},
		{"nested lists", list, nest(`{"L":[`, `]}`), 12},
		{"map", object, `"@":{"S":""}`, 12},
		{"empty maps", list, `{"M":{}}`, 12},
		{"tiny maps", list, `{"M":{"k":{"S":""}}}`, 12},
		{"nested maps", list, nest(`{"M":{"k":`, `}}`), 12},
		{"string set", `{"a":{"SS":[*]}}`, `"@"`, 12},
		{"number set", `{"a":{"NS":[*]}}`, `"#"`, 12},
		{"tiny sets", list, `{"BS":[""]}`, 12},
		{"punctuation in strings", list, `{"S":"]\"\\"}`, 12},
		// The bound allows for a Go map whose tables have all just split.
		{"attributes", `{*}`, `"@":{"S":""}`, 20},
		// A number is stored without an exponent.
		{"exponents", list, `{"N":"1e125"}`, 20},
		{"sets of exponents", list, `{"NS":[` + series(`"#e96","-#e-130"`, 9) + `]}`, 20},
	} {
		worst := 0.0
		for _, n := range []int{600, 897, 1790, 2049} {
			data := []byte(strings.Replace(c.item, "*", series(c.element, n), 1))
			// The smaller of two measurements excludes the runtime's own allocations.
			first, _ := measureParse(data)
			second, err := measureParse(data)
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			worst = max(worst, float64(min(first, second))/float64(len(data)))
		}
		t.Logf("%s: %.1f times the input", c.name, worst)
		if worst > c.multiple {
			t.Errorf("%s: want at most %v times", c.name, c.multiple)
		}
	}
}

func TestMalformedElementsAreNotAllocated(t *testing.T) {
	checkRejection(t, `{"L":[`+series(`{"S":""}`, 20), `,0`, 1<<17, ErrMalformed, 128<<10)
	checkRejection(t, `{"M":{`+series(`"@":{"S":""}`, 20), `,`, 1<<17, ErrMalformed, 128<<10)
}

func BenchmarkParseItem(b *testing.B) {
	const text = `"name@":{"S":"an ordinary string"}`
	for name, item := range map[string]string{
		"small":  `{"n":{"N":"12.5"},` + series(text, 4) + `}`,
		"medium": `{` + series(text, 12) + `}`,
		"wide":   `{` + series(text, 50) + `}`,
		"nested": `{"a":{"L":[` + series(`{"M":{"n":{"N":"#"},`+series(text, 3)+`}}`, 30) + `]}}`,
		"set":    `{"a":{"SS":[` + series(`"tag-@"`, 30) + `]}}`,
	} {
		data := []byte(item)
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_, _ = ParseItem(data)
			}
		})
	}
}
