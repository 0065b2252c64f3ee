// node no-replicas.mjs URL NODE: fails unless this node belongs to the cluster, and is a member of no Raft group.
const [url, id] = process.argv.slice(2)
const { nodes, groups } = await (await fetch(`${url}/cluster/nodes`)).json()
const isNode = ({ node }) => node === Number(id)
if (!nodes.some(isNode)) throw new Error(`node ${id} is not in the cluster`)
const stored = groups.filter(({ members }) => members.some(isNode)).map(({ group }) => group)
if (stored.length > 0) throw new Error(`node ${id} has replicas of the groups ${stored}`)
