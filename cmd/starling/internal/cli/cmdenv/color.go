package cmdenv

import "github.com/starling-db/starling/client"

// ANSI Select Graphic Rendition (SGR) codes for colors and text attributes.
const (
	Bold   = "1"
	Red    = "31"
	Green  = "32"
	Yellow = "33"
	Cyan   = "36"
)

// Colorize applies an SGR code to text if stdout is a terminal and color is enabled
// (https://no-color.org).
func (env *Env) Colorize(sgr, text string) string {
	if env.outFilter == nil || env.Getenv("NO_COLOR") != "" || env.Getenv("TERM") == "dumb" {
		return text
	}
	env.outFilter.allowsColor.Store(true)
	return "\x1b[" + sgr + "m" + text + "\x1b[0m"
}

// ColorizeSeverity colors text green, yellow or red to match the severity of a node's repair lag.
func (env *Env) ColorizeSeverity(s client.Severity, text string) string {
	sgr, ok := map[client.Severity]string{client.Green: Green, client.Yellow: Yellow, client.Red: Red}[s]
	if !ok {
		return text
	}
	return env.Colorize(sgr, text)
}
