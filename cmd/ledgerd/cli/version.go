package cli

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// release is the version of this source. A build from a repository adds its revision.
const release = "1.1.0"

// revision is the commit of `make release`, which builds outside of the repository. The linker sets it.
var revision string

// VersionInfo is what `ledgerd version --json` prints.
type VersionInfo struct {
	Version    string `json:"version"`
	Revision   string `json:"revision,omitempty"` // of the repository it was built from
	Modified   bool   `json:"modified,omitempty"` // with changes that were not committed
	Go         string `json:"go"`
	Platform   string `json:"platform"`
	GoEthereum string `json:"goEthereum,omitempty"` // all nodes of a network should have the same version
	Cgo        bool   `json:"cgo"`                  // without it, recovering a sender takes three times as long
}

// ReadVersion returns the build information in the binary.
func ReadVersion() VersionInfo {
	v := VersionInfo{Version: "v" + release, Revision: revision, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	build, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	for _, s := range build.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Revision = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		case "CGO_ENABLED":
			v.Cgo = s.Value == "1"
		}
	}
	for _, m := range build.Deps {
		if m.Path == "github.com/ethereum/go-ethereum" {
			v.GoEthereum = m.Version
		}
	}
	if len(v.Revision) >= 8 {
		v.Version += "-" + v.Revision[:8]
	}
	return v
}

func (c Console) version() *cobra.Command {
	return Printing(c, &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  ledgerd version --json",
	}, func(context.Context, []string) (VersionInfo, error) { return ReadVersion(), nil }, func(w io.Writer, v VersionInfo) {
		library := ""
		if v.GoEthereum != "" {
			library = ", go-ethereum " + v.GoEthereum
		}
		fmt.Fprintf(w, "%s %s (%s, %s%s)\n", c.Program.Name, v.Version, v.Go, v.Platform, library)
	})
}
