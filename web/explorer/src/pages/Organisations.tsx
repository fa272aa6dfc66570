import { ChainText } from '../components/ChainText.tsx'
import { DataPage } from '../components/DataPage.tsx'
import { Requests } from '../components/Requests.tsx'
import { Section } from '../components/Section.tsx'
import { Shown } from '../components/Shown.tsx'
import { Table } from '../components/Table.tsx'
import { counted } from '../format/number.ts'
import { useAnswer } from '../node/answers.ts'
import type { Organisation, Segment } from '../node/forms.ts'
import { current, hasChain } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { addressURL, auditURL, withQuery } from '../url.ts'

function Account({ account }: { account: string }) {
  const text = <ChainText text={account} />
  return <div>{hasChain.value && /^0x[\da-f]{40}$/i.test(account) ? <a href={addressURL(account)}>{text}</a> : text}</div>
}

function Owners({ segment: { organisations = [], members, servers, observers = [], admins, adminNames, threshold } }: { segment: Segment }) {
  const kinds = new Map([...servers.map(({ name }) => [name, 'log server'] as const), ...observers.map(({ name }) => [name, 'observer'] as const)])
  const nodesOf = ({ nodes = [] }: Organisation): string => nodes.map((name) => (kinds.has(name) ? `${name} (${kinds.get(name)})` : name)).join(', ')
  const ownerless = [...members, ...servers, ...observers].map(({ name }) => name).filter((name) => !organisations.some(({ nodes }) => nodes?.includes(name)))
  const ownerOf = (admin: string | undefined): string | undefined => organisations.find(({ administrators }) => administrators?.includes(admin ?? ''))?.name
  return (
    <>
      <Section title={counted(organisations.length, 'organisation')}>
        <Table
          label="Organisations"
          rows={organisations}
          empty={
            <>
              This network has no organisations. One with members gets them by <code>ledgerd log reconfigure --upgrade</code>.
            </>
          }
          foot={ownerless.length > 0 && `No organisation owns ${ownerless.join(', ')}`}
          columns={[
            [
              'Organisation',
              ({ name }) => (
                <a href={withQuery(auditURL, new URLSearchParams(), { organisation: name })} title="Its writes">
                  {name}
                </a>
              ),
              'whole-words',
            ],
            ['Nodes', (o) => nodesOf(o) || '–', 'whole-words'],
            ['Administrators', (o) => o.administrators?.join(', ') ?? '–', 'whole-words'],
            ['Accounts', (o) => o.accounts?.map((account) => <Account key={account} account={account} />) ?? '–', 'wide'],
          ]}
        />
      </Section>
      <Section title={admins.length === 0 ? 'Administrators' : `${threshold} of ${counted(admins.length, 'administrator')} must sign a change`}>
        <Table
          label="Administrators"
          rows={admins.map((key, i) => ({ key, name: adminNames[i] }))}
          empty="This network has no administrators, so nobody can change it."
          columns={[
            ['Administrator', ({ name }) => name || <span class="dim">unnamed</span>, 'whole-words'],
            ['Organisation', ({ name }) => ownerOf(name) ?? '–', 'whole-words'],
            ['Public key', ({ key }) => key.slice(2), 'cut line-only mono'],
          ]}
        />
      </Section>
    </>
  )
}

/** Who owns the network, and the changes that wait for signatures. */
export function Organisations() {
  const answer = useAnswer('last segment', async () => (await rpc<Segment[]>('log_segments')).at(-1), current.value?.epoch)
  return (
    <DataPage title="Organisations" lead="An organisation owns nodes, administrators, accounts and clients. The administrators sign every change of the network.">
      <Shown answer={answer} rows={6}>
        {(segment) => (
          <>
            {segment && <Owners segment={segment} />}
            <Requests always />
          </>
        )}
      </Shown>
    </DataPage>
  )
}
