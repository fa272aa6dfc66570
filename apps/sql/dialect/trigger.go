package dialect

import (
	"fmt"
	"strings"
)

// A trigger has its statements in itself, as in SQLite. PostgreSQL would call a function:
//
//	CREATE TRIGGER note AFTER UPDATE ON accounts FOR EACH ROW WHEN (NEW.balance < 0)
//	BEGIN INSERT INTO notes VALUES (NEW.id, now()); END
//
// psql ends a statement at the first semicolon, unless it is quoted. So BEGIN … END may be between
// two $$. The statement RAISE EXCEPTION 'text' refuses the change.
//
// In PostgreSQL, two tables can have triggers of the same name, but not in SQLite. So the trigger's
// name in SQLite also has the table's name.

// triggerHint is the answer to the form with a function.
const triggerHint = "Write the statements into the trigger: CREATE TRIGGER … FOR EACH ROW BEGIN …; END."

// TriggerName returns the name in SQLite of a new trigger.
func TriggerName(name, table string) string { return name + " on " + table }

// CreatesTrigger reports whether a statement is a CREATE TRIGGER.
func CreatesTrigger(all []Token) bool {
	t := Translator{Tokens: all}
	return t.Accept("create") && (!t.Accept("or") || t.Accept("replace")) && t.Accept("trigger")
}

// createTrigger translates what follows CREATE TRIGGER.
func (t *Translator) createTrigger(replaces bool) ([]string, error) {
	if t.ifExists() != "" {
		return nil, t.Unexpected()
	}
	name, when := t.Take().Text, ""
	switch {
	case t.Accept("before"):
		when = "BEFORE"
	case t.Accept("after"):
		when = "AFTER"
	case t.Accept("instead"):
		if err := t.Expect("of"); err != nil {
			return nil, err
		}
		when = "INSTEAD OF"
	}
	event, err := t.triggerEvent()
	if err != nil {
		return nil, err
	}
	_, table, err := t.tablePath()
	if err != nil {
		return nil, err
	}
	row := computed(t.tableColumns())
	t.scope = &scope{sources: []source{{"new", row}, {"old", row}}}
	if t.Accept("for") {
		t.Accept("each")
		if !t.Accept("row") {
			return nil, Unsupported("triggers for each statement")
		}
	}
	t.learnTables()
	condition := ""
	if t.Accept("when") {
		e, err := t.expression(0)
		if err != nil {
			return nil, err
		}
		condition = " WHEN " + e.sql
	}
	body, err := t.triggerBody()
	if err != nil {
		return nil, err
	}
	label := "main." + QuoteName(TriggerName(name, table))
	create := fmt.Sprintf("CREATE TRIGGER %s %s %s ON %s FOR EACH ROW%s BEGIN %s END", label, when, event, QuoteName(table), condition, body)
	if replaces {
		return []string{"DROP TRIGGER IF EXISTS " + label, create}, nil
	}
	return []string{create}, nil
}

// triggerEvent takes the event of a trigger, and ON.
func (t *Translator) triggerEvent() (string, error) {
	first := t.Take()
	event := strings.ToUpper(first.Text)
	if !first.Is("insert") && !first.Is("update") && !first.Is("delete") {
		return "", Unsupported("triggers for " + event)
	}
	if t.Accept("of") {
		columns := []string{t.Take().Text}
		for t.Accept(",") {
			columns = append(columns, t.Take().Text)
		}
		event += " OF " + strings.Join(quoteNames(columns), ", ")
	}
	if t.Peek().Is("or") {
		return "", &Error{Code: NotSupported, Message: "triggers for several events are not supported", Hint: "Create a trigger for each event."}
	}
	return event, t.Expect("on")
}

// triggerBody takes the statements of a trigger.
func (t *Translator) triggerBody() (string, error) {
	t.Accept("as")
	if t.Peek().Is("execute") {
		return "", &Error{Code: NotSupported, Message: "triggers that call functions are not supported", Hint: triggerHint}
	}
	if quoted := t.Peek(); quoted.Kind == text {
		inside, err := Tokens(quoted.Text)
		if err != nil {
			return "", err
		}
		t.Take()
		rest := t.Tokens[t.At:]
		t.Tokens, t.At = append(inside[:len(inside)-1:len(inside)-1], rest...), 0
		t.learnTables()
	}
	if err := t.Expect("begin"); err != nil {
		return "", err
	}
	t.inBody = true
	var body strings.Builder
	for !t.Accept("end") {
		one, err := t.triggerStatement()
		if err != nil {
			return "", err
		}
		body.WriteString(one + "; ")
		if err := t.Expect(";"); err != nil {
			return "", err
		}
	}
	t.Accept(";")
	if len(t.Shapes) > 0 {
		return "", Unsupported("LATERAL subqueries and functions of columns that return rows, in triggers,")
	}
	return strings.TrimSpace(body.String()), nil
}

func (t *Translator) triggerStatement() (string, error) {
	if t.Accept("raise") {
		if err := t.Expect("exception"); err != nil {
			return "", err
		}
		reason := t.Take()
		if reason.Kind != text {
			t.At--
			return "", t.Unexpected()
		}
		return "SELECT RAISE(ABORT, " + QuoteText(reason.Text) + ")", nil
	}
	if next := t.Peek(); !next.Is("insert") && !next.Is("update") && !next.Is("delete") && !next.Is("select") {
		return "", t.Unexpected()
	}
	sql, _, err := t.statement()
	return sql, err
}

// dropTrigger translates what follows DROP TRIGGER.
func (t *Translator) dropTrigger() ([]string, error) {
	condition, name := t.ifExists(), t.Take().Text
	if err := t.Expect("on"); err != nil {
		return nil, err
	}
	_, table, err := t.tablePath()
	t.Accept("cascade", "restrict")
	return []string{"DROP TRIGGER " + condition + "main." + QuoteName(t.Trigger(name, table))}, err
}
