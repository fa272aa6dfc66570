import { ChainText } from '../components/ChainText.tsx'
import { DataPage } from '../components/DataPage.tsx'
import { Field, Filter } from '../components/Filter.tsx'
import { Shown } from '../components/Shown.tsx'
import { Table } from '../components/Table.tsx'
import { useEvery } from '../components/useEvery.ts'
import { count } from '../format/number.ts'
import { visible } from '../format/text.ts'
import { date } from '../format/time.ts'
import { useAnswer } from '../node/answers.ts'
import { slowRPC } from '../node/rpc.ts'
import { place } from '../place.ts'
import { auditURL, withQuery } from '../url.ts'

/** A credential without its secret. Its id begins with its kind. */
interface Credential {
  id: string
  /** In seconds since 1970. */
  expires?: number
  anyNode?: boolean
}

/** From access_clients. */
interface Client {
  name: string
  member?: string
  organisation?: string
  /** Joined by commas. */
  rights: string
  credentials?: Credential[]
  limits?: Record<string, string>
  revoked?: boolean
}

const maxRows = 200

function CredentialLine({ credential: { id, expires, anyNode } }: { credential: Credential }) {
  const end = new Date(1000 * (expires ?? Number.NaN)) // another organisation chooses it, so it may be no date
  const expired = end.getTime() < Date.now()
  return (
    <div>
      <ChainText text={id} /> {anyNode && <span class="tag">any node</span>}{' '}
      {!Number.isNaN(end.getTime()) && <span class={expired ? 'tag no' : 'tag'}>{`${expired ? 'expired' : 'until'} ${date(end)}`}</span>}
    </div>
  )
}

const Credentials = ({ client }: { client: Client }) => <>{client.credentials?.map((credential) => <CredentialLine key={credential.id} credential={credential} />)}</>

function Rights({ client }: { client: Client }) {
  if (client.revoked) return <span class="tag no">revoked</span>
  return (
    <>
      <div class="path">{client.rights === '' ? <span class="dim">none</span> : client.rights.split(',').map((right) => <ChainText key={right} text={right} length={300} />)}</div>
      {Object.entries(client.limits ?? {}).map(([name, value]) => (
        <div key={name} class="dim">
          limit <ChainText text={`${name}=${value}`} />
        </div>
      ))}
      <div class="narrow dim">
        <Credentials client={client} />
      </div>
    </>
  )
}

const ownerOf = ({ organisation, member }: Client): string => organisation ?? member ?? ''

/** The named clients with their rights. */
export function Clients() {
  const text = place.value.query.get('text') ?? ''
  const answer = useAnswer('clients', () => slowRPC<Client[]>('access_clients'), useEvery(10_000))
  return (
    <DataPage
      title="Clients"
      lead={
        <>
          Who may log in, and with which rights. An organisation's policy may allow less. <code>ledgerd clients</code> changes them.
        </>
      }
    >
      <Shown answer={answer} rows={8}>
        {(all) => {
          const found = all.filter((client) => [client.name, ownerOf(client), client.rights].some((field) => field.includes(text)))
          return (
            <>
              <Filter action="Find">
                <Field name="text" label="Text" hint="Name, organisation or right" />
              </Filter>
              <Table
                label="Clients"
                rows={found.slice(0, maxRows)}
                empty="There is no such client."
                foot={found.length > maxRows && `These are the first ${maxRows} of ${count(found.length)} clients`}
                columns={[
                  [
                    'Client',
                    (c) => (
                      <>
                        <a href={withQuery(auditURL, new URLSearchParams(), { client: c.name })} title="Its writes">
                          <ChainText text={c.name} />
                        </a>
                        <div class="narrow dim">{visible(ownerOf(c))}</div>
                      </>
                    ),
                    'whole-words',
                  ],
                  ['Organisation', (c) => visible(ownerOf(c)), 'wide'],
                  ['Rights', (c) => <Rights client={c} />, 'whole-words whole'],
                  ['Credentials', (c) => <Credentials client={c} />, 'wide'],
                ]}
              />
            </>
          )
        }}
      </Shown>
    </DataPage>
  )
}
