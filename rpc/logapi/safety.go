package logapi

import "fmt"

// Safety says how many more failures the network survives, as far as the asked node can see.
type Safety struct {
	Spare
	Apps     []AppSafety `json:"apps,omitempty"` // by ascending name
	Warnings []Warning   `json:"warnings,omitempty"`
}

// Spare is a number of members and log servers that may fail, whichever they are, without an outage.
type Spare struct {
	Now     int `json:"now"`     // -1: there is an outage already
	Planned int `json:"planned"` // while all nodes are well
}

// String completes a sentence that begins with "The network survives".
func (s Spare) String() string {
	text := fmt.Sprint(s.Now, " more failures")
	switch s.Now {
	case -1:
		return "nothing: it is out of service"
	case 0:
		text = "no more failures"
	case 1:
		text = "1 more failure"
	}
	if s.Now < s.Planned {
		text += fmt.Sprintf(" (%d when all is well)", s.Planned)
	}
	return text
}

// AppSafety is the figure of an application, which needs the log and a member that may write to it.
type AppSafety struct {
	Name string `json:"name"`
	Spare
	// Unready are the members that count and may write, but could not serve the application by themselves.
	Unready []string `json:"unready,omitempty"`
}

// A Warning is a trouble of a node that costs no vote, such as a log's time that is far from its clock.
type Warning struct {
	Node string `json:"node"`
	Text string `json:"text"`
}
