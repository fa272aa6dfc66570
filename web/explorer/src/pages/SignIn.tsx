import { useState } from 'preact/hooks'
import { useTitle } from '../here.ts'
import { answers } from '../node/answers.ts'
import { signedIn } from '../node/rpc.ts'

/** Changes a token into a cookie, which a browser can send. */
export function SignIn() {
  useTitle('Sign in')
  const [problem, setProblem] = useState('')
  const signIn = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    const token = String(new FormData(event.currentTarget as HTMLFormElement).get('token')).trim()
    try {
      const answer = await fetch('/session', { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ token }) })
      if (!answer.ok) return setProblem((await answer.text()).trim())
      signedIn()
      answers.clear()
    } catch {
      setProblem('the node does not answer')
    }
  }
  return (
    <>
      <h1>This node serves its members only.</h1>
      <p class="lead">Paste a token. The operator makes one with a command on the node's machine:</p>
      <pre>ledgerd clients add NAME log:read ledger:read --home DIR</pre>
      <p class="dim">Each application whose data the reader may see needs its own right, such as kv:read. The traffic needs metrics:read, the clients access:read, and the audit trail log:admin.</p>
      <form onSubmit={(event) => void signIn(event)}>
        <label class="field">
          <span>Token</span>
          <input
            class="box mono"
            name="token"
            type="password"
            autocomplete="current-password"
            required
            aria-invalid={problem !== ''}
            aria-describedby="problem"
          />
        </label>
        <p id="problem" class="bad" role="alert">
          {problem && `✕ ${problem}`}
        </p>
        <p class="actions">
          <button class="btn main">Sign in</button>
        </p>
      </form>
    </>
  )
}
