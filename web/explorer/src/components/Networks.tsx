import type { ComponentChildren } from 'preact'
import { count, counted, size } from '../format/number.ts'
import { shortHash } from '../format/text.ts'
import { type Answer, useAnswer } from '../node/answers.ts'
import { current } from '../node/live.ts'
import { type Account, byChild, childAccounts, type OpenCommit, parentStatus, type ParentStatus } from '../node/networks.ts'
import { entryURL } from '../url.ts'
import { Age } from './Age.tsx'
import { ChainText } from './ChainText.tsx'
import { Copy } from './Copy.tsx'
import { Reason } from './Health.tsx'
import { Asked } from './Obstacle.tsx'
import { Section } from './Section.tsx'
import { Shown } from './Shown.tsx'
import { useEvery } from './useEvery.ts'

const runs = (app: string): boolean => app in (current.value?.apps ?? {})

/** A section with the answer of an application. */
function Answered<T>({ title, app, answer, children }: { title: string; app: string; answer: Answer<T>; children: (value: T) => ComponentChildren }) {
  return (
    <Section title={title}>
      <Asked.Provider value={app}>
        <Shown answer={answer} rows={3}>
          {children}
        </Shown>
      </Asked.Provider>
    </Section>
  )
}

function Connection({ status: { network, url, sender, problem, open } }: { status: ParentStatus }) {
  return (
    <div class="sheet pad">
      <dl>
        <dt>Network</dt>
        {/^0+$/.test(network) ? (
          <dd class="dim">not named yet</dd>
        ) : (
          <dd>
            <span class="mono">{network}</span> <Copy value={network} what="Copy the parent's id" />
          </dd>
        )}
        {url && (
          <>
            <dt>Reached at</dt>
            <dd>
              <ChainText text={url} length={200} />
            </dd>
            <dt>Sends as</dt>
            <dd>{sender ? <ChainText text={sender} length={150} /> : 'nobody: it reaches an observer of the parent, so clients must commit at another node'}</dd>
          </>
        )}
        {problem && <dt>Problem</dt>}
        {problem && (
          <dd class="bad">
            ✕ <ChainText text={problem} length={1000} />
          </dd>
        )}
        <dt>Open</dt>
        <dd>{open.length === 0 ? 'no commit waits for its outcome' : counted(open.length, 'commit waits for its outcome', 'commits wait for their outcomes')}</dd>
      </dl>
    </div>
  )
}

function Forgotten({ lsn }: { lsn: number }) {
  return (
    <p class="beware whole">
      <b>The parent has forgotten the outcome of the commit in entry {count(lsn)}.</b> Start all members of this network, because one of them may know the outcome.
      If the commit stays open, the administrators give it up with <code>ledgerd log reconfigure --app-param parent.skip={lsn}</code>. It may have taken effect in
      the parent, so check there before you repeat it.
    </p>
  )
}

function OpenRow({ commit: { lsn, since, apps, transaction, forgotten, reason } }: { commit: OpenCommit }) {
  const hash = transaction && `0x${transaction}`
  return (
    <>
      <tr>
        <td class="mono">
          <a href={entryURL(lsn)}>{count(lsn)}</a>
        </td>
        <td>
          <Age at={new Date(since)} sentence />
        </td>
        <td class="grow whole">
          <ChainText text={apps} length={255} /> {forgotten && <span class="tag no">forgotten</span>}
          {hash && (
            <div>
              <span class="dim">transaction </span>
              <span class="mono" title={hash}>
                {shortHash(hash)}
              </span>
              <Copy value={hash} what="Copy the hash" />
            </div>
          )}
        </td>
      </tr>
      {reason && <Reason columns={3} what="no outcome" reason={reason} />}
    </>
  )
}

function OpenCommits({ open }: { open: OpenCommit[] }) {
  if (open.length === 0) return null
  const forgotten = open.find((commit) => commit.forgotten)
  return (
    <>
      {forgotten && <Forgotten lsn={forgotten.lsn} />}
      <div class="sheet below">
        <table aria-label="Open commits">
          <thead>
            <tr>
              <th>LSN</th>
              <th>Opened</th>
              <th>In the parent</th>
            </tr>
          </thead>
          <tbody>
            {open.map((commit) => (
              <OpenRow key={`${commit.lsn} ${commit.index}`} commit={commit} />
            ))}
          </tbody>
        </table>
      </div>
    </>
  )
}

function Parent() {
  const answer = useAnswer('parent', parentStatus, useEvery(2000))
  return (
    <Answered title="Parent network" app="parent" answer={answer}>
      {(status) => (
        <>
          <Connection status={status} />
          <OpenCommits open={status.open} />
        </>
      )}
    </Answered>
  )
}

/** Less than the node's page of accounts, so the first page shows whether there are more. */
const maxSenders = 20

function Accounts({ accounts }: { accounts: Account[] }) {
  if (accounts.length === 0) return <p class="sheet pad dim">No child has committed with this network yet.</p>
  return (
    <>
      <div class="sheet" tabIndex={0} role="region" aria-label="Table of children">
        <table aria-label="Children">
          <thead>
            <tr>
              <th title="A member of this network with one of its clients">Child and its senders</th>
              <th class="num">Commits</th>
              <th class="num">Size</th>
              <th class="num">Last commit</th>
            </tr>
          </thead>
          {byChild(accounts, maxSenders).map(([child, senders]) => (
            <tbody key={child}>
              <tr class="of">
                <td colSpan={4} class="whole-words whole">
                  <span class="mono">{child}</span> <Copy value={child} what="Copy the child's id" />
                </td>
              </tr>
              {senders.map(({ sender, commits, bytes, last }) => (
                <tr key={sender}>
                  <td class="grow whole">
                    <ChainText text={sender} />
                  </td>
                  <td class="num">{count(commits)}</td>
                  <td class="num">{size(bytes)}</td>
                  <td class="num">
                    <Age at={new Date(Math.min(last, Date.now()))} sentence />
                  </td>
                </tr>
              ))}
            </tbody>
          ))}
        </table>
      </div>
      {accounts.length > maxSenders && (
        <p class="below dim">
          These are the first {maxSenders} senders. <code>ledgerd children list</code> has all.
        </p>
      )}
    </>
  )
}

function Children() {
  const answer = useAnswer('children', childAccounts, useEvery(5000))
  return (
    <Answered title="Child networks" app="children" answer={answer}>
      {(accounts) => <Accounts accounts={accounts} />}
    </Answered>
  )
}

/** The networks that commit together with this one, if there are any. */
export function Networks() {
  return (
    <>
      {runs('parent') && <Parent />}
      {runs('children') && <Children />}
    </>
  )
}
