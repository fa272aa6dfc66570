package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestHideSecrets(t *testing.T) {
	for text, want := range map[string]string{
		`Post "https://node:8545/?a=1&access_token=secret": EOF`: `Post "https://node:8545/?a=1&access_token=…": EOF`,
		`node:8545?apiKey=secret&b=2`:                            `node:8545?apiKey=…&b=2`,
		`dial ws://secret@node/ for a@b`:                         `dial ws://…@node/ for a@b`,
		`parse "HTTP://user:se/cr@t@node": invalid port`:         `parse "HTTP://…@node": invalid port`,
		`https://s3/bucket/prefix?list-type=2 of KEY@HOST`:       `https://s3/bucket/prefix?list-type=2 of KEY@HOST`,
	} {
		assert.Equal(t, want, hideSecrets(text))
	}
}
