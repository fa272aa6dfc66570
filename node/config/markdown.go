package config

import (
	"fmt"
	"strings"
)

// Markdown returns a heading and a table for each section, with the default and the range of each
// key. level is the depth of the headings.
func (c *Config) Markdown(level int) string {
	var b strings.Builder
	for _, s := range c.sections {
		fmt.Fprintf(&b, "\n%s [%s]\n\n%s\n\n| key | default | |\n|---|---|---|\n", strings.Repeat("#", level), s.name, s.doc)
		for _, k := range c.keys {
			if k.section == s.name {
				fmt.Fprintf(&b, "| `%s` | `%s` | %s |\n", k.leaf, k.initial, strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`).Replace(k.described()))
			}
		}
	}
	if _, isNode := c.key("node.join"); isNode {
		fmt.Fprintf(&b, "\n%s [[%s]]\n\n```toml%s```\n", strings.Repeat("#", level), hostTable, hostExample)
	}
	return b.String()
}

// described returns the key's doc with its range, and whether it is reloaded.
func (k key) described() string {
	text := k.doc
	if k.bounds != nil {
		low, high := k, k
		low.field, high.field = k.bounds[0], k.bounds[1]
		text += fmt.Sprintf(" From `%s` to `%s`.", low.literal(), high.literal())
	}
	if k.reload {
		text += " SIGHUP reloads it."
	}
	return text
}
