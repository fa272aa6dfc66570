package jsonrpc

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnswersWaitForTheirConditions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Options{})
		require.NoError(t, err)
		var events []string
		begun := time.Now()
		s.RegisterFunc("test_do", Func1(func(ctx context.Context, what string) (string, error) {
			events = append(events, "call "+what)
			require.Equal(t, begun, Arrival(ctx))
			if time.Sleep(time.Millisecond); what == "plain" {
				return what, nil
			}
			return what, BeforeAnswer(ctx, func(ctx context.Context) error {
				switch events = append(events, "wait "+what); what {
				case "fails":
					return errors.New("no disk")
				case "hangs":
					<-ctx.Done()
				}
				return nil
			})
		}))
		ask := func(calls ...string) (answer string) {
			for i, what := range calls {
				calls[i] = fmt.Sprintf(`{"jsonrpc":"2.0","id":%d,"method":"test_do","params":[%q]}`, i, what)
			}
			begun = time.Now()
			s.answer(t.Context(), s.parse([]byte("["+strings.Join(calls, ",")+"]")), time.Second, func(all []byte, _ bool) { answer = string(all) })
			return strings.ReplaceAll(answer, `"jsonrpc":"2.0",`, "")
		}

		require.Equal(t, `[{"id":0,"result":"holds"},{"id":1,"result":"plain"},{"id":2,"error":{"code":-32000,"message":"no disk"}}]`, ask("holds", "plain", "fails"))
		require.Equal(t, []string{"call holds", "call plain", "call fails", "wait holds", "wait fails"}, events)
		require.Equal(t, `[{"id":0,"result":"holds"},{"id":1,"error":{"code":-32002,"message":"request timed out"}}]`, ask("holds", "hangs"))
		require.ErrorIs(t, BeforeAnswer(t.Context(), func(context.Context) error { return errParse }), errParse, "outside of a call")
	})
}
