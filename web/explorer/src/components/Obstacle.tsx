import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import { visible } from '../format/text.ts'
import { current, nodeStatus } from '../node/live.ts'
import { type Obstacle, obstacleOf } from '../node/obstacle.ts'
import { signedOut } from '../node/rpc.ts'
import { overviewURL } from '../url.ts'
import { ChainText } from './ChainText.tsx'

/** The application that a part of a page asks. */
export const Asked = createContext<string | undefined>(undefined)

/** What is in the way, and the next step. */
function Sentences({ obstacle }: { obstacle: Obstacle }) {
  switch (obstacle.kind) {
    case 'absent':
      if (obstacle.app === 'ledger') {
        return (
          <>
            <b>This network has no chain.</b> <a href={overviewURL}>The overview</a> lists its applications.
          </>
        )
      }
      return (
        <>
          <b>This network does not have the application {obstacle.app}.</b> {obstacle.app === 'access' && 'So it is open, and has no named clients. '}
          Its administrators can add it with <code>ledgerd log reconfigure --apps +{obstacle.app}</code>.
        </>
      )
    case 'stopped':
      return (
        <>
          <b>The application {obstacle.app} does not run on this node.</b> Use another node meanwhile. <code>ledgerd log status</code> has the reason, and{' '}
          <code>ledgerd doctor</code> the remedy.
        </>
      )
    case 'unexposed':
      return (
        <>
          <b>This node does not show the data of {visible(obstacle.app)}.</b> Its operator can add the application to <code>apps.expose</code> in{' '}
          <code>config.toml</code>.
        </>
      )
    case 'right':
      return (
        <>
          <b>You may not see this.</b> Ask the node's operator for {obstacle.right ? 'the right ' : 'the right that it names below'}
          {obstacle.right && <code>{visible(obstacle.right)}</code>}, or{' '}
          <button type="button" class="link" onClick={() => (signedOut.value = true)}>
            sign in with another token
          </button>
          .
        </>
      )
    case 'role':
      return (
        <>
          <b>PostgreSQL has no role for your client.</b> A superuser can make one that sees all sessions with{' '}
          <code>CREATE ROLE "{visible(obstacle.role)}" LOGIN IN ROLE pg_monitor</code>.
        </>
      )
    case 'local':
      return (
        <>
          <b>You may not see this from here.</b> This network has no named clients, so only a browser on the node's machine may see this.
        </>
      )
    case 'trust':
      return (
        <>
          <b>Nobody can log in to PostgreSQL from here.</b> Without named clients, that needs a browser on the node's machine,{' '}
          <code>sql.trust_local = true</code> in its <code>config.toml</code>, and no password for the role postgres.
        </>
      )
    case 'observer':
      return (
        <>
          <b>This node cannot show PostgreSQL's sessions, because it may not become the writer.</b> Open this page at the writer, which the table above names.
        </>
      )
    case 'quorum':
      return (
        <>
          <b>This needs a quorum, and this node has none.</b> Start the missing members, which <a href={overviewURL}>the overview</a> names, or use another node.
        </>
      )
    case 'late':
      return (
        <>
          <b>The node has no answer yet.</b> It may be busy or behind; if that lasts, see <code>ledgerd log status</code>.
        </>
      )
    case 'other':
      return null
  }
}

/** An obstacle in place of an answer. said has the node's own words, if they add something. */
export function Explained({ obstacle, said, again }: { obstacle: Obstacle; said?: string | undefined; again?: () => void }) {
  return (
    <div class="sheet pad whole" role="alert">
      {obstacle.kind === 'other' ? (
        <p>
          <b class="bad">✕</b> The node says: <ChainText text={said ?? ''} length={500} />
        </p>
      ) : (
        <p>
          <Sentences obstacle={obstacle} />
        </p>
      )}
      {obstacle.kind !== 'other' && said && (
        <p class="dim below">
          The node says: <ChainText text={said} length={500} />
        </p>
      )}
      {again && (
        <p class="actions">
          <button type="button" class="btn" onClick={again}>
            Try again
          </button>
        </p>
      )}
    </div>
  )
}

/** Why the node has given no answer, and what the reader can do. Every page shows its errors through this. */
export function Refused({ error, again }: { error: Error; again: () => void }) {
  const obstacle = obstacleOf(error, { app: useContext(Asked), apps: current.value?.apps, status: nodeStatus.value })
  if (obstacle.kind === 'absent') return <Explained obstacle={obstacle} />
  // A policy, or the node's organisation, can withhold a right that the client has.
  const telling = obstacle.kind === 'other' || (obstacle.kind === 'right' && !error.message.endsWith(`the right ${obstacle.right}`))
  return <Explained obstacle={obstacle} said={obstacle.kind === 'stopped' ? obstacle.reason : telling ? error.message : undefined} again={again} />
}
