# Held against the table of routes and against real replies by `cargo test --test binary openapi::`.
openapi: 3.1.0
info:
  title: Usher
  version: v1
  description: |
    The HTTP API of an agent. http-api.md introduces it.

    `x-permission` is what a token needs if access control is on. A list has only what the token may read.
    Switches such as `recurse` count by their presence, so they allow only `true`. Leave them out for false.
    A generated client parses only the first content type of a response, so send `raw`, `format=text` and `format=prometheus` without it.
    A list from which the token's permissions have removed entries has the header `X-Consul-Results-Filtered-By-ACLs`.
    Not described are the web page, Eureka's API, `/debug/pprof/` and `/v1/internal/`.
  license: {name: MIT OR Apache-2.0, identifier: MIT OR Apache-2.0}
servers:
  - {url: 'http://127.0.0.1:8500'}
security: [{}, {bearer: []}, {header: []}, {query: []}]
tags:
  - {name: registration, description: Services and checks of the agent that gets the request.}
  - {name: discovery, description: 'Services, nodes and health in the whole datacenter.'}
  - {name: status, description: 'Readiness, problems, and what DNS does.'}
  - {name: keys, description: 'The key-value store, sessions and events.'}
  - {name: queries, description: Prepared queries. prepared-queries.md has their fields.}
  - {name: agent, description: The agent that gets the request.}
  - {name: operator, description: 'Servers, snapshots and secrets.'}
  - {name: acl, description: 'Access control, as access-control.md explains it. Status 401 while it is off.'}
  - {name: mesh, description: 'For clients of Consul''s service mesh, which Usher does not have.'}

paths:
  /v1/agent/service/register:
    put:
      tags: [registration]
      operationId: registerService
      summary: Register an instance, or replace the one with its ID
      description: The header `X-Usher-Warning` says if DNS cannot return it as it is meant.
      x-permission: service:write
      parameters:
        - name: replace-existing-checks
          in: query
          schema: {$ref: '#/components/schemas/RemovalSwitch'}
          description: Remove its checks that the body lacks.
        - {$ref: '#/components/parameters/ns'}
        - name: report-changes
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Warn if the registration replaces or keeps parts of an instance with this ID, or will be undone.
        - name: source
          in: query
          schema: {type: string}
          description: '`command` or `exec`, by which `usher services register` names itself.'
        - name: run-checks
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Run its checks at once. Earlier runs then do not count for its readiness.
        - name: keep-other
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Fail if an instance with another name, address or port has this ID.
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/ServiceDefinition'}}
      responses:
        '200':
          description: Done.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
            X-Usher-Changed: {$ref: '#/components/headers/X-Usher-Changed'}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/service/deregister/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: deregisterService
      summary: Remove an instance with its checks
      x-permission: service:write
      parameters:
        - name: report-changes
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Warn if the removal will be undone.
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: Done.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
            X-Usher-Changed: {$ref: '#/components/headers/X-Usher-Changed'}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/service/renew/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: renewLease
      summary: Renew the lease of an instance
      x-permission: service:write
      parameters:
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200': {description: Done.}
        '400': {description: It has no lease., content: {text/plain: {}}}
        '404': {description: 'It is gone: register it again.', content: {text/plain: {}}}
        '410': {description: 'It was drained and deregistered: do not register it again.', content: {text/plain: {}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/service/drain/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: setServiceDraining
      summary: Let an instance drain, or end that
      x-permission: service:write
      parameters:
        - {name: enable, in: query, required: true, schema: {type: boolean}}
        - {name: ttl, in: query, schema: {type: string}, description: 'Time after which the draining ends, such as `30s`.'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: Done.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/service/maintenance/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: setServiceMaintenance
      summary: Take an instance out of DNS, or put it back
      x-permission: service:write
      parameters:
        - {name: enable, in: query, required: true, schema: {type: boolean}}
        - {name: reason, in: query, schema: {type: string}}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: Done.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/maintenance:
    put:
      tags: [registration]
      operationId: setNodeMaintenance
      summary: Take all instances of this node out of DNS, or put them back
      x-permission: node:write
      parameters:
        - {name: enable, in: query, required: true, schema: {type: boolean}}
        - {name: reason, in: query, schema: {type: string}}
      responses:
        '200':
          description: Done.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/services:
    get:
      tags: [registration]
      operationId: listAgentServices
      summary: The instances of this agent, by ID
      x-permission: service:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: object, additionalProperties: {$ref: '#/components/schemas/Service'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/service/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [registration]
      operationId: getAgentService
      summary: One instance of this agent
      x-permission: service:read
      parameters:
        - {name: hash, in: query, schema: {type: string}, description: Wait until `ContentHash` differs from this.}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-ContentHash: {$ref: '#/components/headers/X-Consul-ContentHash'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Service'}}
        '404': {description: There is none., content: {text/plain: {}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/definitions:
    get:
      tags: [registration]
      operationId: listDefinitions
      summary: The definitions of this agent's instances, with their sources and the targets of their checks
      x-permission: service:write
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/OwnDefinitions'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/readiness/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [registration]
      operationId: getInstanceReadiness
      summary: Whether the checks of an instance have passed since it got its definition, and this agent's DNS has that
      x-permission: service:write
      parameters:
        - name: run-checks
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Run the checks that have not passed, once a second at most.
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/InstanceReadiness'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/checks:
    get:
      tags: [registration]
      operationId: listAgentChecks
      summary: The checks of this agent, by ID
      x-permission: service:read, node:read
      parameters:
        - name: kept-maintenance
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Add the maintenance of instances that had a lease and have ended. The next instance with the ID inherits it.
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: object, additionalProperties: {$ref: '#/components/schemas/Check'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/health/service/id/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [registration]
      operationId: getLocalInstanceHealth
      summary: The health of an instance here, as a status code for balancers
      x-permission: service:read
      parameters:
        - {name: format, in: query, schema: {type: string, enum: [text]}, description: 'Only the status, as text.'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: Passing.
          content:
            application/json: {schema: {$ref: '#/components/schemas/LocalHealth'}}
            text/plain: {schema: {type: string}}
        '404':
          description: There is none. With `format` the reason is a JSON string.
          content:
            application/json: {schema: {anyOf: [{type: object, additionalProperties: true}, {type: string}]}}
        '429':
          description: A warning.
          content:
            application/json: {schema: {$ref: '#/components/schemas/LocalHealth'}}
            text/plain: {schema: {type: string}}
        '503':
          description: Critical, or in maintenance.
          content:
            application/json: {schema: {$ref: '#/components/schemas/LocalHealth'}}
            text/plain: {schema: {type: string}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/health/service/name/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [registration]
      operationId: getLocalServiceHealth
      summary: The health of the instances of a service here, as a status code for balancers
      x-permission: service:read
      parameters:
        - {name: format, in: query, schema: {type: string, enum: [text]}, description: 'Only the status, as text.'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: Passing.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/LocalHealth'}}}
            text/plain: {schema: {type: string}}
        '404':
          description: There is none.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/LocalHealth'}}}
            text/plain: {schema: {type: string}}
        '429':
          description: A warning.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/LocalHealth'}}}
            text/plain: {schema: {type: string}}
        '503':
          description: Critical, or in maintenance.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/LocalHealth'}}}
            text/plain: {schema: {type: string}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/check/register:
    put:
      tags: [registration]
      operationId: registerCheck
      summary: Register a check of the node or of an instance
      x-permission: service:write, or node:write for a check of the node
      parameters:
        - {$ref: '#/components/parameters/ns'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/CheckDefinition'}}
      responses:
        '200':
          description: Done.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/check/deregister/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: deregisterCheck
      summary: Remove a check
      x-permission: service:write, or node:write for a check of the node
      parameters:
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/check/pass/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: passCheck
      summary: Report a TTL check as passing
      x-permission: service:write, or node:write for a check of the node
      parameters:
        - {name: note, in: query, schema: {type: string}, description: Becomes its output.}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/check/warn/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: warnCheck
      summary: Report a TTL check as warning
      x-permission: service:write, or node:write for a check of the node
      parameters:
        - {name: note, in: query, schema: {type: string}, description: Becomes its output.}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/check/fail/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: failCheck
      summary: Report a TTL check as critical
      x-permission: service:write, or node:write for a check of the node
      parameters:
        - {name: note, in: query, schema: {type: string}, description: Becomes its output.}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/check/update/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [registration]
      operationId: updateCheck
      summary: Report the status and the output of a TTL check
      x-permission: service:write, or node:write for a check of the node
      parameters:
        - {$ref: '#/components/parameters/ns'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/CheckUpdate'}}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/health/service/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: listInstances
      summary: The instances of a service, with their nodes and checks
      x-permission: service:read, node:read
      parameters:
        - name: passing
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Only those whose checks all pass.
        - name: tag
          in: query
          schema: {type: array, items: {type: string}}
          description: A tag that the instance must have.
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/near'}
        - {$ref: '#/components/parameters/node-meta'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/ServiceInstance'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/health/checks/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: listServiceChecks
      summary: The checks of a service
      x-permission: service:read, node:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/near'}
        - {$ref: '#/components/parameters/node-meta'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Check'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/health/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: listNodeChecks
      summary: The checks on a node
      x-permission: service:read, node:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Check'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/health/state/{state}:
    parameters:
      - {name: state, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: listChecksInState
      summary: The checks that are passing, warning, critical, or any
      x-permission: service:read, node:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/near'}
        - {$ref: '#/components/parameters/node-meta'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Check'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/services:
    get:
      tags: [discovery]
      operationId: listServices
      summary: The names of all services, with their tags
      x-permission: service:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/node-meta'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: object, additionalProperties: {type: array, items: {type: string}}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/service/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: listCatalogInstances
      summary: The instances of a service, healthy or not
      x-permission: service:read, node:read
      parameters:
        - name: tag
          in: query
          schema: {type: array, items: {type: string}}
          description: A tag that the instance must have.
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/near'}
        - {$ref: '#/components/parameters/node-meta'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/CatalogInstance'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/nodes:
    get:
      tags: [discovery]
      operationId: listNodes
      summary: All nodes
      x-permission: node:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/near'}
        - {$ref: '#/components/parameters/node-meta'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Node'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: getNode
      summary: A node with its instances by ID
      x-permission: service:read, node:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: '`null` if there is no such node.'
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {anyOf: [{$ref: '#/components/schemas/NodeWithServices'}, {type: 'null'}]}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/node-services/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: listNodeServices
      summary: A node with a list of its instances
      x-permission: service:read, node:read
      parameters:
        - {$ref: '#/components/parameters/filter'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/NodeWithServiceList'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/datacenters:
    get:
      tags: [discovery]
      operationId: listDatacenters
      summary: The known datacenters
      x-permission: none
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: array, items: {type: string}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/register:
    put:
      tags: [discovery]
      operationId: registerInCatalog
      summary: Register a node without an agent, with an instance and checks
      x-permission: node:write, service:write
      parameters:
        - {$ref: '#/components/parameters/ns'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/CatalogRegistration'}}
      responses:
        '200':
          description: OK.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/deregister:
    put:
      tags: [discovery]
      operationId: deregisterFromCatalog
      summary: Remove a node, or one of its instances or checks
      x-permission: node:write, or service:write for an instance
      parameters:
        - {$ref: '#/components/parameters/ns'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/CatalogDeregistration'}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/history/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [discovery]
      operationId: getServiceHistory
      summary: How the instances of a service changed in the last hour
      x-permission: service:read, node:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/ServiceHistory'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/fail-open:
    get:
      tags: [discovery]
      operationId: listFailOpenRules
      summary: The rules by which failing instances are returned
      x-permission: service:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/FailOpenRule'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/fail-open/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    put:
      tags: [discovery]
      operationId: setFailOpenRule
      summary: Have DNS return failing instances while few are healthy
      x-permission: service:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/FailOpenRequest'}}
      responses:
        '200':
          description: OK.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [discovery]
      operationId: removeFailOpenRule
      summary: Remove such a rule
      x-permission: service:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/traffic:
    get:
      tags: [discovery]
      operationId: listTrafficRules
      summary: The rules that divide the traffic of services
      x-permission: service:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/TrafficRule'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/traffic/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    put:
      tags: [discovery]
      operationId: setTrafficRule
      summary: Divide the traffic of a service among its tags, or limit the addresses of its answers
      description: Without `Shares` or without `Addresses`, that part of the rule stays as it is. An empty list or 0 removes it.
      x-permission: service:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/TrafficRequest'}}
      responses:
        '200':
          description: OK.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [discovery]
      operationId: removeTrafficRule
      summary: Remove the shares of such a rule
      x-permission: service:write
      parameters:
        - {name: all, in: query, schema: {$ref: '#/components/schemas/Switch'}, description: Also remove its limit of addresses.}
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/status/leader:
    get:
      tags: [status]
      operationId: getLeader
      summary: The address of the leader
      x-permission: none
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: Empty if there is none.
          content:
            application/json: {schema: {type: string}}
        default: {$ref: '#/components/responses/Error'}

  /v1/status/peers:
    get:
      tags: [status]
      operationId: listPeers
      summary: The addresses of the servers that vote
      x-permission: none
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: array, items: {type: string}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/dns/explain:
    get:
      tags: [status]
      operationId: explainQuery
      summary: Why DNS answers a query as it does
      x-permission: service:read for the name of a service, or agent:read
      parameters:
        - {name: name, in: query, schema: {type: string}, description: A DNS name.}
        - {name: service, in: query, schema: {type: string}, description: 'Or a service, which may follow a tag.'}
        - {name: type, in: query, schema: {type: string}, description: The type of the query; `A` by default.}
        - {name: tcp, in: query, schema: {$ref: '#/components/schemas/Switch'}, description: As over TCP.}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Explanation'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/dns/instances:
    get:
      tags: [status]
      operationId: listReturnedInstances
      summary: The instances that DNS returns for a name, and the others
      x-permission: agent:read
      parameters:
        - {name: name, in: query, required: true, schema: {type: string}, description: A service or a DNS name.}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/InstanceList'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/dns/secondaries:
    get:
      tags: [status]
      operationId: listSecondaries
      summary: The secondary name servers that this agent notifies
      x-permission: agent:read
      responses:
        '200':
          description: A list with `Server`, `Zone`, `Serial`, `NewestSerial`, `Notified`, `Failed` and `Error`.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Secondary'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/forwards:
    get:
      tags: [status]
      operationId: listForwards
      summary: The forwarded ports of this agent
      x-permission: agent:read
      responses:
        '200':
          description: A list with `Listen`, `Target`, `Refused`, `Reason`, `Instances` and `Clients`.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Forward'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/status/ready:
    get:
      tags: [status]
      operationId: getReadiness
      summary: Whether this agent can answer for its cluster
      x-permission: none
      parameters:
        - name: current
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Also require a leader, or a reachable server, at this moment.
        - name: rollout
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Also require that this process has caught up with its cluster once, a server as a voter.
      responses:
        '200':
          description: Ready.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Readiness'}}
        '503':
          description: Not ready.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Readiness'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/status/problems:
    get:
      tags: [status]
      operationId: listProblems
      summary: The datacenter in summary, and each problem once
      x-permission: service:read, node:read, operator:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/StatusReport'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/status/instances:
    get:
      tags: [status]
      operationId: listInstanceStatuses
      summary: Instances with their health and its reason
      x-permission: service:read, node:read
      parameters:
        - {name: service, in: query, schema: {type: string}, description: Only those of this service.}
        - {name: id, in: query, schema: {type: string}, description: Only those with this ID.}
        - name: failing
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Only those with a reason.
        - name: detailed
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Add their definitions, as far as the catalog has them.
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/InstanceReport'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/dns/top:
    get:
      tags: [status]
      operationId: listQueriedNames
      summary: The names that were queried in the last hour, failing ones first
      x-permission: service:read, node:read for clients, and agent:read for other names
      parameters:
        - {name: limit, in: query, schema: {type: integer}, description: Names in each list; 20 by default.}
        - {name: node, in: query, schema: {type: string}, description: Only the queries at this node.}
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/TopNames'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/dns/clients:
    get:
      tags: [status]
      operationId: listClients
      summary: The clients that queried a service or a name in the last hour
      x-permission: service:read, node:read for clients, and agent:read for other names
      parameters:
        - {name: service, in: query, schema: {type: string}, description: All names of this service.}
        - {name: name, in: query, schema: {type: string}, description: Or one DNS name.}
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/NameClients'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/dns/top:
    get:
      tags: [status]
      operationId: listAgentQueriedNames
      summary: The names that were queried at this agent in the last hour
      x-permission: service:read, and agent:read for other names
      parameters:
        - {name: limit, in: query, schema: {type: integer}, description: Names in each list; 20 by default.}
        - name: cluster
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: For the whole datacenter.
        - {name: node, in: query, schema: {type: string}, description: Only the queries at this node.}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/TopNames'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/dns/history:
    get:
      tags: [status]
      operationId: getNameHistory
      summary: The queries for a name at this agent, and the changes of its instances
      x-permission: service:read, and agent:read for other names
      parameters:
        - {name: name, in: query, required: true, schema: {type: string}, description: A service or a DNS name.}
        - name: cluster
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: For the whole datacenter.
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/NameHistory'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/dns/tail:
    get:
      tags: [status]
      operationId: streamQueries
      summary: Follow the queries of this agent with their answers
      x-permission: agent:read
      parameters:
        - {name: name, in: query, schema: {type: string}, description: Only names that contain this.}
        - name: failed
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Only queries that failed.
      responses:
        '200':
          description: One JSON object on each line.
          content:
            application/x-ndjson: {schema: {$ref: '#/components/schemas/AnsweredQuery'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/kv/{key}:
    parameters:
      - {name: key, in: path, required: true, schema: {type: string}}
    get:
      tags: [keys]
      operationId: getKey
      summary: Read a key, or all keys with a prefix
      description: A key may have slashes.
      x-permission: key:read
      parameters:
        - {name: raw, in: query, schema: {$ref: '#/components/schemas/Switch'}, description: Only the bytes of the value.}
        - name: recurse
          in: query
          schema: {$ref: '#/components/schemas/PrefixSwitch'}
          description: All keys with this prefix.
        - name: keys
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Only the names of the keys with this prefix.
        - {name: separator, in: query, schema: {type: string}, description: 'With `keys`: cut the names after this.'}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: With `keys` a list of names, and with `raw` the value.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/KeyList'}}
            text/plain: {schema: {type: string}}
        '404':
          description: There is none.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [keys]
      operationId: putKey
      summary: Write a key
      x-permission: key:write
      parameters:
        - {name: cas, in: query, schema: {type: integer}, description: Only if `ModifyIndex` is this; 0 for a new key.}
        - {name: flags, in: query, schema: {type: integer}, description: A number that is stored with the key.}
        - {name: acquire, in: query, schema: {type: string}, description: Lock the key for this session.}
        - {name: release, in: query, schema: {type: string}, description: Unlock it.}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/ns'}
      requestBody:
        description: The value.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: '`false` if a condition does not hold.'
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [keys]
      operationId: deleteKey
      summary: Delete a key
      x-permission: key:write
      parameters:
        - name: recurse
          in: query
          schema: {$ref: '#/components/schemas/RemovalSwitch'}
          description: All keys with this prefix.
        - {name: cas, in: query, schema: {type: integer}, description: Only if `ModifyIndex` is this.}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/txn:
    put:
      tags: [keys]
      operationId: runTransaction
      summary: Run several operations, all or none
      x-permission: that of each operation
      parameters:
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        description: 'A list such as `[{"KV": {"Verb": "set", "Key": "a", "Value": "BASE64"}}]`; also `Node`,
          `Service` and `Check`.'
        content:
          application/json: {schema: {type: array, items: {$ref: '#/components/schemas/TxnOperation'}}}
      responses:
        '200':
          description: OK.
          headers:
            X-Usher-Warning: {$ref: '#/components/headers/X-Usher-Warning'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/TxnResponse'}}
        '409':
          description: '`Errors`, each with `OpIndex` and `What`. Nothing was changed.'
          headers:
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/TxnResponse'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/session/create:
    put:
      tags: [keys]
      operationId: createSession
      summary: Create a session, which can hold locks
      x-permission: session:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/ns'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/SessionRequest'}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/CreatedObject'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/session/renew/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [keys]
      operationId: renewSession
      summary: Start the TTL of a session again
      x-permission: session:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Session'}}}
        '404': {description: It has ended., content: {text/plain: {}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/session/destroy/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [keys]
      operationId: destroySession
      summary: End a session and release its locks
      x-permission: session:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/session/info/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [keys]
      operationId: getSession
      summary: One session
      x-permission: session:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/session/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      tags: [keys]
      operationId: listNodeSessions
      summary: The sessions of a node
      x-permission: session:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/session/list:
    get:
      tags: [keys]
      operationId: listSessions
      summary: All sessions
      x-permission: session:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/event/fire/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    put:
      tags: [keys]
      operationId: fireEvent
      summary: Send an event to all agents
      x-permission: event:write
      parameters:
        - name: node
          in: query
          schema: {type: string}
          description: A regular expression for the names of the receivers.
        - name: service
          in: query
          schema: {type: string}
          description: A regular expression for the services of the receivers.
        - {name: tag, in: query, schema: {type: string}, description: A regular expression for the tags of the receivers.}
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        description: The payload.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Event'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/event/list:
    get:
      tags: [keys]
      operationId: listEvents
      summary: The recent events that this agent has received
      x-permission: event:read
      parameters:
        - {name: name, in: query, schema: {type: string}, description: Only those of this name.}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Event'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/query:
    get:
      tags: [queries]
      operationId: listQueries
      summary: All prepared queries
      x-permission: query:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
      responses:
        '200':
          description: A list of queries.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/PreparedQuery'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      tags: [queries]
      operationId: createQuery
      summary: Create a prepared query
      x-permission: query:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        description: '`Name`, `Service`, and optionally `Template`, `DNS`, `Session` and `Token`.'
        content:
          application/json: {schema: {$ref: '#/components/schemas/PreparedQuery'}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/CreatedObject'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/query/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [queries]
      operationId: getQuery
      summary: One prepared query
      x-permission: query:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/cached'}
      responses:
        '200':
          description: A list of one query.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/PreparedQuery'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [queries]
      operationId: updateQuery
      summary: Replace a prepared query
      x-permission: query:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        description: '`Name`, `Service`, and optionally `Template`, `DNS`, `Session` and `Token`.'
        content:
          application/json: {schema: {$ref: '#/components/schemas/PreparedQuery'}}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [queries]
      operationId: deleteQuery
      summary: Delete a prepared query
      x-permission: query:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/query/{id}/execute:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [queries]
      operationId: executeQuery
      summary: The instances that a query selects, by its ID or name
      x-permission: service:read, node:read
      parameters:
        - {name: limit, in: query, schema: {type: integer}, description: Maximum number of instances.}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/near'}
      responses:
        '200':
          description: '`Nodes` has the instances, `Datacenter` and `Failovers` say where they were found.'
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/QueryResult'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/query/{id}/explain:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [queries]
      operationId: explainPreparedQuery
      summary: The query that a name stands for, with its template filled in
      x-permission: query:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/QueryExplanation'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/self:
    get:
      tags: [agent]
      operationId: getAgent
      summary: Its configuration and state
      x-permission: agent:read
      responses:
        '200':
          description: '`Config`, `DebugConfig`, `Coord`, `Member`, `Stats` and `Meta`.'
          content:
            application/json: {schema: {$ref: '#/components/schemas/Agent'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/version:
    get:
      tags: [agent]
      operationId: getVersion
      summary: The version of Consul's API that it has
      x-permission: none
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Version'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/host:
    get:
      tags: [agent]
      operationId: getHost
      summary: Memory, processors and disk of its host
      x-permission: operator:read
      responses:
        '200':
          description: The figures of the host.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Host'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/members:
    get:
      tags: [agent]
      operationId: listMembers
      summary: The members that it knows by gossip
      x-permission: node:read
      parameters:
        - name: wan
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: The servers of all datacenters.
        - {$ref: '#/components/parameters/segment'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Member'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/metrics:
    get:
      tags: [agent]
      operationId: getMetrics
      summary: Its metrics
      x-permission: agent:read
      parameters:
        - {name: format, in: query, schema: {type: string, enum: [prometheus]}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Metrics'}}
            text/plain: {schema: {type: string}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/metrics/stream:
    get:
      tags: [agent]
      operationId: streamMetrics
      summary: Its metrics, again and again
      x-permission: agent:read
      responses:
        '200':
          description: One object after the other.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Metrics'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/monitor:
    get:
      tags: [agent]
      operationId: streamLog
      summary: Follow its log
      x-permission: agent:read
      parameters:
        - {name: loglevel, in: query, schema: {type: string}, description: '`info` by default.'}
        - {name: logjson, in: query, schema: {$ref: '#/components/schemas/Switch'}, description: Each line as JSON.}
      responses:
        '200': {description: 'Lines, until the client closes the connection.', content: {text/plain: {}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/join/{address}:
    parameters:
      - {name: address, in: path, required: true, schema: {type: string}}
    put:
      tags: [agent]
      operationId: join
      summary: Join the cluster of another agent
      x-permission: agent:write
      parameters:
        - name: wan
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: In the pool of the servers of all datacenters.
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/leave:
    put:
      tags: [agent]
      operationId: leave
      summary: Leave the cluster and exit
      x-permission: agent:write
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/force-leave/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    put:
      tags: [agent]
      operationId: forceLeave
      summary: Mark a failed member as left
      x-permission: operator:write
      parameters:
        - name: prune
          in: query
          schema: {$ref: '#/components/schemas/RemovalSwitch'}
          description: Remove it from the list at once.
        - name: wan
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: In the pool of the servers of all datacenters.
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/reload:
    put:
      tags: [agent]
      operationId: reload
      summary: Reload its configuration
      x-permission: agent:write
      parameters:
        - name: changes
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Respond with what has changed.
      responses:
        '200':
          description: Done. The body is empty without `changes`.
          content:
            application/json: {schema: {$ref: '#/components/schemas/ReloadResult'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/agent/token/{kind}:
    parameters:
      - {name: kind, in: path, required: true, schema: {type: string}}
    put:
      tags: [agent]
      operationId: setAgentToken
      summary: Set one of its tokens, such as default or agent
      x-permission: agent:write
      requestBody:
        description: '`Token`; an empty one removes the current one.'
        content:
          application/json: {schema: {$ref: '#/components/schemas/AgentToken'}}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/coordinate/nodes:
    get:
      tags: [agent]
      operationId: listCoordinates
      summary: The network coordinates of all nodes
      x-permission: node:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/segment'}
      responses:
        '200':
          description: A list with `Node` and `Coord`.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/NodeCoordinate'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/coordinate/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      tags: [agent]
      operationId: getCoordinate
      summary: The network coordinate of a node
      x-permission: node:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
        - {$ref: '#/components/parameters/segment'}
      responses:
        '200':
          description: A list with `Node` and `Coord`.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/NodeCoordinate'}}}
        '404':
          description: It has none.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
        default: {$ref: '#/components/responses/Error'}

  /v1/coordinate/datacenters:
    get:
      tags: [agent]
      operationId: listDatacenterCoordinates
      summary: The network coordinates of the servers of all datacenters
      x-permission: none
      responses:
        '200':
          description: A list with `Datacenter` and `Coordinates`.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/DatacenterCoordinates'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/coordinate/update:
    put:
      tags: [agent]
      operationId: setCoordinate
      summary: Set the network coordinate of a node
      x-permission: node:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/NodeCoordinate'}}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/snapshot:
    get:
      tags: [operator]
      operationId: saveSnapshot
      summary: Save the whole state
      x-permission: acl:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/stale'}
      responses:
        '200':
          description: The archive.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/x-gzip: {schema: {type: string, format: binary}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [operator]
      operationId: restoreSnapshot
      summary: Replace the whole state
      x-permission: acl:write
      parameters:
        - name: force
          in: query
          schema: {$ref: '#/components/schemas/RemovalSwitch'}
          description: Restore the snapshot of a cluster with ACLs even if this cluster has none.
        - name: skip-backup
          in: query
          schema: {$ref: '#/components/schemas/RemovalSwitch'}
          description: Do not save the present state first.
        - name: backups
          in: query
          schema: {$ref: '#/components/schemas/RemovalSwitch'}
          description: List the backups of the former state in the response.
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        description: The archive.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200': {description: 'Tokens that have returned or are lost, if any.', content: {text/plain: {}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/raft/configuration:
    get:
      tags: [operator]
      operationId: getRaftConfiguration
      summary: The servers, with the leader and their votes
      x-permission: operator:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/stale'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/RaftConfiguration'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/raft/peer:
    delete:
      tags: [operator]
      operationId: removeServer
      summary: Remove a server that cannot leave by itself
      x-permission: operator:write
      parameters:
        - {name: id, in: query, schema: {type: string}, description: Its ID.}
        - {name: address, in: query, schema: {type: string}, description: Or its address.}
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/raft/accept-renamed:
    post:
      tags: [operator]
      operationId: acceptRenamedServers
      summary: Let servers with new names vote, while there is no leader
      x-permission: operator:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: The servers that were accepted.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/AcceptedServer'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/start-over:
    post:
      tags: [operator]
      operationId: startOver
      summary: Take over the client agents of a lost cluster, without restoring its data
      x-permission: operator:write
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200': {description: Done., content: {application/json: {schema: {type: boolean}}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/raft/transfer-leader:
    post:
      tags: [operator]
      operationId: transferLeadership
      summary: Make another server the leader
      x-permission: operator:write
      parameters:
        - {name: id, in: query, schema: {type: string}, description: The ID of that server.}
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/TransferResult'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/autopilot/configuration:
    get:
      tags: [operator]
      operationId: getAutopilot
      summary: The rules for adding and removing servers
      x-permission: operator:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: The settings.
          content:
            application/json: {schema: {$ref: '#/components/schemas/AutopilotConfiguration'}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [operator]
      operationId: setAutopilot
      summary: Change these rules
      x-permission: operator:write
      parameters:
        - {name: cas, in: query, schema: {type: integer}, description: Only if `ModifyIndex` is this.}
        - {$ref: '#/components/parameters/dc'}
      requestBody:
        description: The settings.
        content:
          application/json: {schema: {$ref: '#/components/schemas/AutopilotConfiguration'}}
      responses:
        '200':
          description: Whether they were written.
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/autopilot/health:
    get:
      tags: [operator]
      operationId: getServerHealth
      summary: The health of the servers
      x-permission: operator:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/AutopilotHealth'}}
        '429':
          description: 'The same, if a server is not healthy.'
          content:
            application/json: {schema: {$ref: '#/components/schemas/AutopilotHealth'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/autopilot/state:
    get:
      tags: [operator]
      operationId: getAutopilotState
      summary: The health of the servers, by ID
      x-permission: operator:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: '`Healthy`, `FailureTolerance`, `Leader`, `Voters` and `Servers`.'
          content:
            application/json: {schema: {$ref: '#/components/schemas/AutopilotState'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/usage:
    get:
      tags: [operator]
      operationId: getUsage
      summary: The numbers of nodes, services and instances
      x-permission: operator:read
      parameters:
        - {name: global, in: query, schema: {$ref: '#/components/schemas/Switch'}, description: For all datacenters.}
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Usage'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/keyring:
    get:
      tags: [operator]
      operationId: listGossipKeys
      summary: The gossip keys, with the number of members that have each
      x-permission: keyring:read
      parameters:
        - name: local-only
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: Only this datacenter.
        - {$ref: '#/components/parameters/relay-factor'}
      responses:
        '200':
          description: A list with an entry for each pool.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Keyring'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      tags: [operator]
      operationId: installGossipKey
      summary: Install a gossip key on all members
      x-permission: keyring:write
      parameters:
        - {$ref: '#/components/parameters/relay-factor'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/GossipKey'}}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [operator]
      operationId: useGossipKey
      summary: Have all members encrypt with an installed key
      x-permission: keyring:write
      parameters:
        - {$ref: '#/components/parameters/relay-factor'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/GossipKey'}}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [operator]
      operationId: removeGossipKey
      summary: Remove a gossip key from all members
      x-permission: keyring:write
      parameters:
        - {$ref: '#/components/parameters/relay-factor'}
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/GossipKey'}}
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/security:
    get:
      tags: [operator]
      operationId: getSecurity
      summary: How each agent is secured, and in what it differs
      x-permission: operator:read
      responses:
        '200':
          description: An entry for each agent.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/AgentSecurity'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/rotation:
    get:
      tags: [operator]
      operationId: getRotation
      summary: The state of the replacement of secrets
      x-permission: operator:read or acl:write
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/RotationStatus'}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [operator]
      operationId: beginRotation
      summary: Begin to replace all secrets
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/RotationRequest'}}
      responses:
        '200':
          description: The plan.
          content:
            application/json: {schema: {$ref: '#/components/schemas/RotationPlan'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/rotation/gossip:
    put:
      tags: [operator]
      operationId: rotateGossipKey
      summary: Begin to replace the gossip key
      x-permission: keyring:write
      responses:
        '200': {description: Done.}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/rotation/finish:
    put:
      tags: [operator]
      operationId: finishRotation
      summary: End the former secrets, once the phase is ready
      x-permission: acl:write
      responses:
        '200':
          description: The state afterwards.
          content:
            application/json: {schema: {$ref: '#/components/schemas/RotationStatus'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/operator/revoke/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    put:
      tags: [operator]
      operationId: revokeHost
      summary: End the membership and the token of a lost host
      x-permission: acl:write
      responses:
        '200':
          description: What was revoked.
          content:
            application/json: {schema: {$ref: '#/components/schemas/RevokedHost'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/bootstrap:
    put:
      tags: [acl]
      operationId: bootstrapAcl
      summary: Create the first management token
      x-permission: none, once
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/login:
    post:
      tags: [acl]
      operationId: login
      summary: Exchange a JSON web token for a token
      x-permission: none
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/LoginRequest'}}
      responses:
        '200':
          description: The token.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/logout:
    post:
      tags: [acl]
      operationId: logout
      summary: Delete the caller's token, if a login created it
      x-permission: any token
      responses:
        '200':
          description: '`true`.'
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/tokens:
    get:
      tags: [acl]
      operationId: listTokens
      summary: All tokens
      x-permission: acl:read
      parameters:
        - {name: policy, in: query, schema: {type: string}, description: Only those with this policy ID.}
        - {name: role, in: query, schema: {type: string}, description: Only those with this role ID.}
        - {name: authmethod, in: query, schema: {type: string}, description: Only those with this auth method.}
        - {name: servicename, in: query, schema: {type: string}, description: Only those with this service identity.}
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
      responses:
        '200':
          description: A list of tokens.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Token'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/token:
    put:
      tags: [acl]
      operationId: createToken
      summary: Create a token
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/TokenRequest'}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/token/self:
    get:
      tags: [acl]
      operationId: getOwnToken
      summary: The caller's token
      x-permission: any token
      responses:
        '200':
          description: OK.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/token/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getToken
      summary: A token, by its accessor ID
      x-permission: acl:read
      parameters:
        - name: expanded
          in: query
          schema: {$ref: '#/components/schemas/Switch'}
          description: With its policies and roles.
      responses:
        '200':
          description: The token.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [acl]
      operationId: updateToken
      summary: Change a token
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/TokenRequest'}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [acl]
      operationId: deleteToken
      summary: Delete a token
      x-permission: acl:write
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/token/{id}/clone:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    put:
      tags: [acl]
      operationId: cloneToken
      summary: Create a token with the same permissions
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/CloneRequest'}}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/policies:
    get:
      tags: [acl]
      operationId: listPolicies
      summary: All policies
      x-permission: acl:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
      responses:
        '200':
          description: A list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Policy'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/policy:
    put:
      tags: [acl]
      operationId: createPolicy
      summary: Create a policy
      x-permission: acl:write
      requestBody:
        description: '`Name`, `Rules`, and optionally `Description` and `Datacenters`.'
        content:
          application/json: {schema: {$ref: '#/components/schemas/PolicyRequest'}}
      responses:
        '200':
          description: The policy.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Policy'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/policy/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getPolicy
      summary: One policy
      x-permission: acl:read
      responses:
        '200':
          description: The policy.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Policy'}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [acl]
      operationId: updatePolicy
      summary: Replace a policy
      x-permission: acl:write
      requestBody:
        description: '`Name`, `Rules`, and optionally `Description` and `Datacenters`.'
        content:
          application/json: {schema: {$ref: '#/components/schemas/PolicyRequest'}}
      responses:
        '200':
          description: The policy.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Policy'}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [acl]
      operationId: deletePolicy
      summary: Delete a policy
      x-permission: acl:write
      responses:
        '200':
          description: '`true`.'
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/policy/name/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getPolicyByName
      summary: One policy, by its name
      x-permission: acl:read
      responses:
        '200':
          description: The policy.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Policy'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/roles:
    get:
      tags: [acl]
      operationId: listRoles
      summary: All roles
      x-permission: acl:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
      responses:
        '200':
          description: A list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Role'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/role:
    put:
      tags: [acl]
      operationId: createRole
      summary: Create a role
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/RoleRequest'}}
      responses:
        '200':
          description: The role.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Role'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/role/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getRole
      summary: One role
      x-permission: acl:read
      responses:
        '200':
          description: The role.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Role'}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [acl]
      operationId: updateRole
      summary: Replace a role
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/RoleRequest'}}
      responses:
        '200':
          description: The role.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Role'}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [acl]
      operationId: deleteRole
      summary: Delete a role
      x-permission: acl:write
      responses:
        '200':
          description: '`true`.'
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/role/name/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getRoleByName
      summary: One role, by its name
      x-permission: acl:read
      responses:
        '200':
          description: The role.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Role'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/auth-methods:
    get:
      tags: [acl]
      operationId: listAuthMethods
      summary: All auth methods
      x-permission: acl:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
      responses:
        '200':
          description: A list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/AuthMethod'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/auth-method:
    put:
      tags: [acl]
      operationId: createAuthMethod
      summary: Create an auth method
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}
      responses:
        '200':
          description: The auth method.
          content:
            application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/auth-method/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getAuthMethod
      summary: One auth method
      x-permission: acl:read
      responses:
        '200':
          description: The auth method.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [acl]
      operationId: updateAuthMethod
      summary: Replace an auth method
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}
      responses:
        '200':
          description: The auth method.
          content:
            application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [acl]
      operationId: deleteAuthMethod
      summary: Delete an auth method
      x-permission: acl:write
      responses:
        '200':
          description: '`true`.'
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/binding-rules:
    get:
      tags: [acl]
      operationId: listBindingRules
      summary: All binding rules
      x-permission: acl:read
      parameters:
        - {$ref: '#/components/parameters/dc'}
        - {$ref: '#/components/parameters/index'}
        - {$ref: '#/components/parameters/wait'}
        - {$ref: '#/components/parameters/stale'}
        - {$ref: '#/components/parameters/consistent'}
        - {$ref: '#/components/parameters/max_stale'}
        - {$ref: '#/components/parameters/leader'}
      responses:
        '200':
          description: A list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/BindingRule'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/binding-rule:
    put:
      tags: [acl]
      operationId: createBindingRule
      summary: Create a binding rule
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}
      responses:
        '200':
          description: The binding rule.
          content:
            application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/binding-rule/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getBindingRule
      summary: One binding rule
      x-permission: acl:read
      responses:
        '200':
          description: The binding rule.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}
        default: {$ref: '#/components/responses/Error'}
    put:
      tags: [acl]
      operationId: updateBindingRule
      summary: Replace a binding rule
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}
      responses:
        '200':
          description: The binding rule.
          content:
            application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      tags: [acl]
      operationId: deleteBindingRule
      summary: Delete a binding rule
      x-permission: acl:write
      responses:
        '200':
          description: '`true`.'
          content:
            application/json: {schema: {type: boolean}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/templated-policies:
    get:
      tags: [acl]
      operationId: listPolicyTemplates
      summary: The built-in templates of policies
      x-permission: acl:read
      responses:
        '200':
          description: The templates by name.
          content:
            application/json: {schema: {type: object, additionalProperties: {$ref: '#/components/schemas/PolicyTemplate'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/templated-policy/name/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: getPolicyTemplate
      summary: One template
      x-permission: acl:read
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/PolicyTemplate'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/templated-policy/preview/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      tags: [acl]
      operationId: previewPolicyTemplate
      summary: The policy that a template makes
      x-permission: acl:read
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/TemplateVariables'}}
      responses:
        '200':
          description: The policy.
          content:
            application/json: {schema: {$ref: '#/components/schemas/PolicyPreview'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/explain/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      tags: [acl]
      operationId: explainPermission
      summary: The rule that decides whether a token has a permission
      x-permission: acl:read; any token for the ID self
      parameters:
        - {name: permission, in: query, required: true, schema: {type: string}, description: 'Such as `service:write`.'}
        - {name: name, in: query, schema: {type: string}, description: 'The name of the service, node or key.'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/PermissionExplanation'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/refused:
    get:
      tags: [acl]
      operationId: listRefusals
      summary: What a trial of access control would have refused
      x-permission: acl:read
      responses:
        '200':
          description: 'The refusals, by token, permission and name.'
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Refusal'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/ticket:
    put:
      tags: [acl]
      operationId: createTicket
      summary: Make a ticket, with which a host joins a secured cluster
      x-permission: acl:write
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/TicketRequest'}}
      responses:
        '200':
          description: The ticket.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Ticket'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/tickets:
    get:
      tags: [acl]
      operationId: listTickets
      summary: All tickets
      x-permission: acl:read
      responses:
        '200':
          description: A list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/TicketEntry'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/acl/replication:
    get:
      tags: [acl]
      operationId: getReplication
      summary: The state of replication from the primary datacenter
      x-permission: none
      parameters:
        - {$ref: '#/components/parameters/dc'}
      responses:
        '200':
          description: OK.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Replication'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/health/connect/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [mesh]
      operationId: listMeshInstances
      summary: Always empty
      x-permission: any token
      parameters:
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: An empty list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/ServiceInstance'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/health/ingress/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [mesh]
      operationId: listIngressInstances
      summary: Always empty
      x-permission: any token
      parameters:
        - {$ref: '#/components/parameters/ns'}
      responses:
        '200':
          description: An empty list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/ServiceInstance'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/catalog/connect/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}}
    get:
      tags: [mesh]
      operationId: listCatalogMeshInstances
      summary: Always empty
      x-permission: any token
      responses:
        '200':
          description: An empty list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/CatalogInstance'}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/exported-services:
    get:
      tags: [mesh]
      operationId: listExportedServices
      summary: Always empty
      x-permission: any token
      responses:
        '200':
          description: An empty list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {type: object, additionalProperties: true}}}
        default: {$ref: '#/components/responses/Error'}

  /v1/imported-services:
    get:
      tags: [mesh]
      operationId: listImportedServices
      summary: Always empty
      x-permission: any token
      responses:
        '200':
          description: An empty list.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {type: array, items: {type: object, additionalProperties: true}}}
        default: {$ref: '#/components/responses/Error'}

components:
  securitySchemes:
    bearer: {type: http, scheme: bearer}
    header: {type: apiKey, in: header, name: X-Consul-Token}
    query: {type: apiKey, in: query, name: token, description: Prefer a header. Proxies log the query.}
  parameters:
    dc: {name: dc, in: query, schema: {type: string}, description: Another datacenter than that of the agent.}
    index:
      name: index
      in: query
      schema: {type: integer}
      description: Wait until the result has a higher index than this, the `X-Consul-Index` of the last response.
    wait:
      name: wait
      in: query
      schema: {type: string}
      description: Maximum time to wait, such as `30s`. By default 5 minutes, at most 10.
    stale:
      name: stale
      in: query
      schema: {$ref: '#/components/schemas/Switch'}
      description: Any server may answer, also without a leader.
    consistent:
      name: consistent
      in: query
      schema: {$ref: '#/components/schemas/Switch'}
      description: The leader confirms with a majority that it still leads.
    max_stale:
      name: max_stale
      in: query
      schema: {type: string}
      description: Like `stale`, if the agent's data was current within this time, such as `10s`.
    leader:
      name: leader
      in: query
      schema: {$ref: '#/components/schemas/Switch'}
      description: The default mode, even if the agent has `discovery_max_stale`.
    cached:
      name: cached
      in: query
      schema: {$ref: '#/components/schemas/Switch'}
      description: Like `stale`. The response has the headers `X-Cache` and `Age`.
    ns: {name: ns, in: query, schema: {type: string, enum: [default]}, description: The only namespace.}
    segment: {name: segment, in: query, schema: {type: string}, description: 'For Consul''s clients. There are no network segments.'}
    relay-factor:
      name: relay-factor
      in: query
      schema: {type: integer, minimum: 0, maximum: 5}
      description: For Consul's clients. It has no effect.
    filter:
      name: filter
      in: query
      schema: {type: string}
      description: An expression that selects entries, such as `Service.Meta.version == "2"`.
    near:
      name: near
      in: query
      schema: {type: string}
      description: Sort by round-trip time from this node, or from `_agent`.
    node-meta:
      name: node-meta
      in: query
      schema: {type: array, items: {type: string}}
      description: '`KEY:VALUE` that the node must have.'
  headers:
    X-Consul-Index: {schema: {type: integer}, description: The `index` for the next blocking query.}
    X-Consul-KnownLeader: {schema: {type: boolean}, description: Whether the responding server knows a leader.}
    X-Consul-LastContact: {schema: {type: integer}, description: Milliseconds since that server has heard from the leader.}
    X-Consul-ContentHash: {schema: {type: string}, description: The `hash` for the next blocking query.}
    X-Usher-Changed: {schema: {type: boolean}, description: 'With `report-changes`, whether the request has changed anything.'}
    X-Usher-Warning: {schema: {type: string}, description: 'Why the change may not have the intended effect, if there is a reason.'}
  responses:
    Error:
      description: The reason, as text.
      content: {text/plain: {}}
  schemas:
    Switch:
      type: boolean
      const: true
      description: A parameter that counts by its presence, whatever its value. Leave it out for false.
    PrefixSwitch:
      type: string
      enum: ['true']
      description: A switch that extends a read to all keys with a prefix. It is no boolean, so that a generated client cannot send `false`.
    RemovalSwitch:
      type: string
      enum: ['true']
      description: A switch that removes something. It is no boolean, so that a generated client cannot send `false`.
    ServiceDefinition:
      type: object
      description: An instance to register. registration.md describes the fields.
      required: [Name]
      properties:
        Name: {type: string}
        ID: {type: string, description: Unique on this agent. The name by default.}
        Address: {type: string, description: That of the node by default.}
        Port: {type: integer}
        Tags: {type: array, items: {type: string}}
        Meta: {type: object, additionalProperties: {type: string}}
        TaggedAddresses: {type: object, additionalProperties: {$ref: '#/components/schemas/TaggedAddress'}}
        Weights: {$ref: '#/components/schemas/Weights'}
        EnableTagOverride: {type: boolean}
        Ports: {type: array, items: {$ref: '#/components/schemas/NamedPort'}}
        Priority: {type: integer, description: DNS returns the lowest that has a healthy instance. 1 if it is missing.}
        Draining: {type: boolean, description: It will stop soon.}
        Locality: {$ref: '#/components/schemas/Locality'}
        SocketPath: {type: string}
        PrivateMeta: {type: array, items: {type: string}, description: Keys that TXT records omit.}
        Check: {$ref: '#/components/schemas/CheckDefinition'}
        Checks: {type: array, items: {$ref: '#/components/schemas/CheckDefinition'}}
        Lease: {type: string, description: 'Such as `60s`: DNS returns it as long as it is renewed within this time.'}
        LeaseDeregisterAfter: {type: string}

    CheckDefinition:
      type: object
      description: A check to register. Times are texts such as `10s`. health-checks.md describes the fields.
      properties:
        CheckID: {type: string, description: Also accepted as `ID`.}
        Name: {type: string}
        Notes: {type: string}
        ServiceID: {type: string}
        Status: {type: string, enum: [passing, warning, critical]}
        Token: {type: string}
        TTL: {type: string}
        HTTP: {type: string}
        Header: {type: object, additionalProperties: {type: array, items: {type: string}}}
        Method: {type: string}
        Body: {type: string}
        DisableRedirects: {type: boolean}
        TCP: {type: string}
        TCPUseTLS: {type: boolean}
        UDP: {type: string}
        H2PING: {type: string}
        H2PingUseTLS: {type: boolean}
        DNS: {type: string}
        DNSServer: {type: string}
        DNSType: {type: string}
        DNSExpect: {type: array, items: {type: string}}
        GRPC: {type: string}
        GRPCUseTLS: {type: boolean}
        ScriptArgs: {type: array, items: {type: string}, description: Also accepted as `Args`.}
        OSService: {type: string}
        DockerContainerID: {type: string}
        Shell: {type: string}
        AliasNode: {type: string}
        AliasService: {type: string}
        TLSServerName: {type: string}
        TLSSkipVerify: {type: boolean}
        Interval: {type: string}
        Timeout: {type: string}
        SuccessBeforePassing: {type: integer}
        FailuresBeforeWarning: {type: integer}
        FailuresBeforeCritical: {type: integer}
        DeregisterCriticalServiceAfter: {type: string}
        OutputMaxSize: {type: integer}

    CheckUpdate:
      type: object
      required: [Status]
      properties:
        Status: {type: string, enum: [passing, warning, critical]}
        Output: {type: string}

    CatalogRegistration:
      type: object
      required: [Node]
      properties:
        Node: {type: string}
        Address: {type: string}
        ID: {type: string}
        Datacenter: {type: string}
        TaggedAddresses: {type: object, additionalProperties: {type: string}}
        NodeMeta: {type: object, additionalProperties: {type: string}}
        SkipNodeUpdate: {type: boolean, description: Leave a node that exists as it is.}
        Service: {$ref: '#/components/schemas/ServiceInput'}
        Check: {$ref: '#/components/schemas/CheckInput'}
        Checks:
          type: array
          items: {$ref: '#/components/schemas/CheckInput'}
          description: As in replies. No agent runs it.

    CatalogDeregistration:
      type: object
      description: Without `ServiceID` and `CheckID` the whole node is removed.
      required: [Node]
      properties:
        Node: {type: string}
        ServiceID: {type: string}
        CheckID: {type: string}
        Datacenter: {type: string}

    Node:
      type: object
      required: [ID, Node, Address, Datacenter, TaggedAddresses, Meta, CreateIndex, ModifyIndex]
      properties:
        ID: {type: string}
        Node: {type: string}
        Address: {type: string}
        Datacenter: {type: string}
        TaggedAddresses: {type: [object, 'null'], additionalProperties: {type: string}}
        Meta: {type: [object, 'null'], additionalProperties: {type: string}}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    Service:
      type: object
      description: An instance of a service.
      required: [ID, Service, Address, Port, Tags, Meta, Weights, EnableTagOverride]
      properties:
        ID: {type: string}
        Service: {type: string, description: Its name.}
        Address: {type: string, description: 'If it is empty, use that of the node.'}
        Port: {type: integer}
        Tags: {type: [array, 'null'], items: {type: string}}
        Meta: {type: [object, 'null'], additionalProperties: {type: string}}
        TaggedAddresses: {type: object, additionalProperties: {$ref: '#/components/schemas/TaggedAddress'}}
        Weights: {$ref: '#/components/schemas/Weights'}
        EnableTagOverride: {type: boolean}
        Ports: {type: array, items: {$ref: '#/components/schemas/NamedPort'}}
        Priority: {type: integer, description: DNS returns the lowest that has a healthy instance. 1 if it is missing.}
        Draining: {type: boolean, description: It will stop soon.}
        Locality: {$ref: '#/components/schemas/Locality'}
        SocketPath: {type: string}
        PrivateMeta: {type: array, items: {type: string}, description: Keys that TXT records omit.}
        Proxy: {type: object, description: 'Empty, and only from the catalog.'}
        Connect: {type: object, description: 'Empty, and only from the catalog.'}
        Datacenter: {type: string, description: Only from the agent.}
        ContentHash: {type: string, description: Only for a single instance of the agent.}
        CreateIndex: {type: integer, description: Only from the catalog.}
        ModifyIndex: {type: integer, description: Only from the catalog.}

    TaggedAddress:
      type: object
      required: [Address, Port]
      properties:
        Address: {type: string}
        Port: {type: integer}

    NamedPort:
      type: object
      required: [Name, Port]
      properties:
        Name: {type: string}
        Port: {type: integer}
        Default: {type: boolean}

    Locality:
      type: object
      properties:
        Region: {type: string}
        Zone: {type: string}

    Weights:
      type: object
      description: The weights of SRV records, by health.
      required: [Passing, Warning]
      properties:
        Passing: {type: integer}
        Warning: {type: integer}

    Check:
      type: object
      required: [Node, CheckID, Name, Status, Notes, Output, ServiceID, ServiceName, ServiceTags, Type, Interval,
        Timeout, ExposedPort, Definition, CreateIndex, ModifyIndex]
      properties:
        Node: {type: string}
        CheckID: {type: string}
        Name: {type: string}
        Status: {type: string, enum: [passing, warning, critical, maintenance, unknown]}
        Notes: {type: string}
        Output: {type: string}
        ServiceID: {type: string, description: Empty for a check of the node.}
        ServiceName: {type: string}
        ServiceTags: {type: [array, 'null'], items: {type: string}}
        Type: {type: string}
        Interval: {type: string}
        Timeout: {type: string}
        ExposedPort: {type: integer}
        Definition:
          title: CheckSettings
          type: object
          additionalProperties: true
          description: Some of the settings that it was registered with.
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    ServiceInstance:
      type: object
      required: [Node, Service, Checks, AggregatedStatus]
      properties:
        Node: {$ref: '#/components/schemas/Node'}
        Service: {$ref: '#/components/schemas/Service'}
        Checks:
          type: array
          items: {$ref: '#/components/schemas/Check'}
          description: Those of the instance and of its node.
        AggregatedStatus: {type: string, enum: [passing, warning, critical, maintenance]}

    LocalHealth:
      type: object
      required: [AggregatedStatus, Service, Checks]
      properties:
        AggregatedStatus: {type: string, enum: [passing, warning, critical, maintenance]}
        Service: {$ref: '#/components/schemas/Service'}
        Checks: {type: array, items: {$ref: '#/components/schemas/Check'}}

    CatalogInstance:
      type: object
      description: A node and one of its instances.
      required: [ID, Node, Address, Datacenter, TaggedAddresses, NodeMeta, ServiceID, ServiceName, ServiceAddress,
        ServicePort, ServiceTags, ServiceMeta, ServiceWeights, ServiceEnableTagOverride, CreateIndex, ModifyIndex]
      properties:
        ID: {type: string}
        Node: {type: string}
        Address: {type: string}
        Datacenter: {type: string}
        TaggedAddresses: {type: [object, 'null'], additionalProperties: {type: string}}
        NodeMeta: {type: [object, 'null'], additionalProperties: {type: string}}
        ServiceID: {type: string}
        ServiceName: {type: string}
        ServiceAddress: {type: string, description: 'If it is empty, use `Address`.'}
        ServicePort: {type: integer}
        ServiceTags: {type: array, items: {type: string}}
        ServiceMeta: {type: object, additionalProperties: {type: string}}
        ServiceTaggedAddresses: {type: object, additionalProperties: {$ref: '#/components/schemas/TaggedAddress'}}
        ServiceWeights: {$ref: '#/components/schemas/Weights'}
        ServiceEnableTagOverride: {type: boolean}
        ServiceProxy: {type: object, description: Empty.}
        ServiceConnect: {type: object, description: Empty.}
        ServicePorts: {type: array, items: {$ref: '#/components/schemas/NamedPort'}}
        ServicePriority: {type: integer}
        ServiceDraining: {type: boolean}
        ServiceLocality: {$ref: '#/components/schemas/Locality'}
        ServiceSocketPath: {type: string}
        ServicePrivateMeta: {type: array, items: {type: string}, description: Keys that TXT records omit.}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    NodeWithServices:
      type: object
      required: [Node, Services]
      properties:
        Node: {$ref: '#/components/schemas/Node'}
        Services: {type: object, additionalProperties: {$ref: '#/components/schemas/Service'}}

    NodeWithServiceList:
      type: object
      required: [Node, Services]
      properties:
        Node: {anyOf: [{$ref: '#/components/schemas/Node'}, {type: 'null'}]}
        Services: {type: [array, 'null'], items: {$ref: '#/components/schemas/Service'}}

    ServiceHistory:
      type: object
      required: [Since, Changes]
      properties:
        Since: {type: string, description: When the server began to record changes.}
        Changes: {type: array, items: {$ref: '#/components/schemas/Change'}, description: The newest first.}

    Change:
      type: object
      required: [Time, Node, ServiceID, Address, Port, Before, After, Answered, Maintenance, Why]
      properties:
        Time: {type: string}
        Node: {type: string}
        ServiceID: {type: string}
        Address: {type: string}
        Port: {type: integer}
        Before: {type: string, description: 'A status, `draining`, or empty if the instance did not exist.'}
        After: {type: string, description: 'A status, `draining`, or empty if the instance did not exist.'}
        Answered: {type: boolean, description: Whether DNS may return it afterwards.}
        Maintenance: {type: boolean, description: Whether maintenance is the reason why it is critical afterwards.}
        Why: {type: string}

    FailOpenRequest:
      type: object
      required: [Below]
      properties:
        Below: {type: integer, description: A percentage of healthy instances.}
        For: {type: string, description: Such as `1h`.}

    FailOpenRule:
      type: object
      required: [Service, Below, Until, Open]
      properties:
        Service: {type: string}
        Below: {type: integer}
        Until: {type: [string, 'null']}
        Open: {type: array, items: {type: string}, description: The services that fail open by it at this moment.}

    TrafficRequest:
      type: object
      properties:
        Shares: {type: array, items: {$ref: '#/components/schemas/TrafficShare'}}
        Addresses: {type: integer, description: The maximum in an answer; 0 for no limit.}
        For: {type: string, description: 'The time after which the shares expire, such as `1h`.'}

    TrafficShare:
      type: object
      required: [Tag, Percent]
      properties:
        Tag: {type: string}
        Percent: {type: integer}

    TrafficRule:
      type: object
      required: [Service, Shares, Addresses, Until]
      properties:
        Service: {type: string}
        Shares: {type: array, items: {$ref: '#/components/schemas/TrafficShare'}}
        Addresses: {type: integer}
        Until: {type: [string, 'null']}

    ServiceTraffic:
      type: object
      required: [Service, Rule, Groups]
      properties:
        Service: {type: string}
        Rule: {$ref: '#/components/schemas/TrafficRule'}
        Groups: {type: array, items: {$ref: '#/components/schemas/TrafficGroup'}}

    TrafficGroup:
      type: object
      required: [Tag, Instances, Percent]
      properties:
        Tag: {type: string, description: Empty for the instances without a tag of the rule.}
        Instances: {type: integer, description: The number in service.}
        Percent: {type: number, description: Its share at this moment.}

    Explanation:
      type: object
      required: [Question, ReadAs, Steps, Instances, Size, Reply, Reason]
      properties:
        Question: {type: string}
        ReadAs: {type: string, description: How the agent interprets the name.}
        Steps: {type: array, items: {type: string}}
        Instances: {type: array, items: {$ref: '#/components/schemas/ExplainedInstance'}}
        Size: {type: integer, description: 'Of the reply, in bytes.'}
        Reply: {type: array, items: {type: string}}
        Reason: {type: [string, 'null'], description: The reason of a negative reply.}

    ExplainedInstance:
      type: object
      required: [Node, ServiceID, Address, Port, Status, Answerable, Why]
      properties:
        Node: {type: string}
        ServiceID: {type: string}
        Address: {type: string}
        Port: {type: integer}
        Status: {type: string}
        Answerable: {type: boolean}
        Why: {type: string}

    InstanceList:
      type: object
      required: [Instances, NearestFirst, Critical, Unlisted, Service, Failover, Reason]
      properties:
        Instances: {type: array, items: {$ref: '#/components/schemas/ListedInstance'}}
        NearestFirst: {type: boolean}
        Critical: {type: array, items: {type: string}}
        Unlisted: {type: array, items: {$ref: '#/components/schemas/UnlistedInstance'}}
        Service: {type: string}
        Failover: {type: string, description: The datacenter that the name has failed over to.}
        Reason: {type: string, description: Why there are no instances.}

    ListedInstance:
      type: object
      required: [Addresses, Host, HasHostName, Port, Priority, Weight]
      properties:
        Addresses: {type: array, items: {type: string}, description: 'If it is empty, resolve `Host`.'}
        Host: {type: string}
        HasHostName: {type: boolean}
        Port: {type: integer}
        Priority: {type: integer}
        Weight: {type: integer}
        TrafficGroup: {type: integer, description: The number of its group by a traffic rule.}

    UnlistedInstance:
      type: object
      required: [Address, State]
      properties:
        Address: {type: string}
        State: {type: string, enum: [left, failing, unchecked, spare]}

    Readiness:
      type: object
      required: [Ready, Current, Reason]
      properties:
        Ready: {type: boolean}
        Current: {type: boolean, description: Whether its catalog is known to be current.}
        Reason: {type: string, description: Empty if both are true.}

    StatusReport:
      type: object
      required: [Source, Healthy, Verdict, Leader, Voters, LivingVoters, Hosts, Services, Instances, Problems, Omitted]
      properties:
        Source: {$ref: '#/components/schemas/StatusSource'}
        Healthy: {type: boolean, description: The verdict is `healthy`.}
        Verdict:
          type: string
          enum: [healthy, unhealthy, unknown]
          description: Unhealthy if a problem is critical or a warning. Unknown if the caller may read no instance.
        Leader: {type: string}
        Voters: {type: integer}
        LivingVoters: {type: [integer, 'null']}
        Hosts: {$ref: '#/components/schemas/HealthCounts'}
        Services: {$ref: '#/components/schemas/HealthCounts'}
        Instances: {$ref: '#/components/schemas/HealthCounts'}
        Problems: {type: array, items: {$ref: '#/components/schemas/Problem'}, description: The worst first.}
        Omitted: {type: integer, description: Further problems.}

    StatusSource:
      type: object
      description: The data that a report rests on.
      required: [Datacenter, Node, Time, Complete, AgeSeconds, Filtered]
      properties:
        Datacenter: {type: string}
        Node: {type: string}
        Time: {type: string}
        Complete: {type: boolean, description: Whether that node has the whole catalog.}
        AgeSeconds: {type: [integer, 'null'], description: '`null` if it is current.'}
        Filtered: {type: boolean, description: Whether the token may not read all.}

    HealthCounts:
      type: object
      required: [Passing, Warning, Critical]
      properties:
        Passing: {type: integer}
        Warning: {type: integer}
        Critical: {type: integer}

    Problem:
      type: object
      description: One cause, with the first names of all that it affects.
      required: [ID, Kind, Severity, Summary, Cause, Since, BeganEarlier, Services, ServiceCount, Nodes, NodeCount,
        Instances, InstanceCount, Advice, Commands]
      properties:
        ID: {type: string, description: The same while it lasts.}
        Kind: {type: string, description: Such as `no-leader` or `no-healthy-instance`.}
        Severity: {type: string, enum: [critical, warning, notice]}
        Summary: {type: string}
        Cause: {type: string}
        Since: {type: string, description: Empty if it is not known.}
        BeganEarlier: {type: boolean}
        Services: {type: array, items: {type: string}}
        ServiceCount: {type: integer}
        Nodes: {type: array, items: {type: string}}
        NodeCount: {type: integer}
        Instances: {type: array, items: {$ref: '#/components/schemas/InstanceName'}}
        InstanceCount: {type: integer}
        Advice: {type: string}
        Commands: {type: array, items: {type: string}, description: To type next.}

    InstanceName:
      type: object
      required: [Service, ServiceID, Node]
      properties:
        Service: {type: string}
        ServiceID: {type: string}
        Node: {type: string}

    InstanceReport:
      type: object
      required: [Source, Instances, Omitted]
      properties:
        Source: {$ref: '#/components/schemas/StatusSource'}
        Instances: {type: array, items: {$ref: '#/components/schemas/InstanceStatus'}}
        Omitted: {type: integer}
        Traffic: {type: array, items: {$ref: '#/components/schemas/ServiceTraffic'}}

    InstanceStatus:
      type: object
      required: [Service, ServiceID, Node, Address, Port, Tags, Health, Flapping, Reason, Since]
      properties:
        Service: {type: string}
        ServiceID: {type: string}
        Node: {type: string}
        Address: {type: string}
        Port: {type: integer}
        Tags: {type: array, items: {type: string}}
        DNSName: {type: string, description: 'Its stable name, such as `db1.db.instance.consul`.'}
        Health: {type: string, description: 'A status, `maintenance` or `draining`.'}
        Flapping: {type: boolean}
        Reason: {type: string}
        Exclusion: {type: string, description: The reason why other instances take its clients.}
        Since: {type: string}
        Definition: {$ref: '#/components/schemas/InstanceDefinition'}

    InstanceReadiness:
      type: object
      required: [Ready, Reason]
      properties:
        Ready: {type: boolean}
        Reason: {type: string}

    OwnDefinitions:
      type: object
      required: [Datacenter, Node, Definitions]
      properties:
        Datacenter: {type: string}
        Node: {type: string}
        Definitions: {type: object, additionalProperties: {$ref: '#/components/schemas/InstanceDefinition'}}

    InstanceDefinition:
      type: object
      required: [Fields, Checks]
      properties:
        Fields: {type: object, additionalProperties: true, description: 'The fields that are set, as in a registration.'}
        Checks: {type: array, items: {$ref: '#/components/schemas/CheckDescription'}}
        Source: {type: string, description: '`file`, `command`, `exec`, `registrar` or `api`.'}
        File: {type: string}

    CheckDescription:
      type: object
      required: [CheckID, Type, Status]
      properties:
        CheckID: {type: string}
        Type: {type: string}
        Status: {type: string}
        Target: {type: string, description: 'Without credentials, query, headers and arguments.'}
        Interval: {type: string}
        TTL: {type: string}

    TopNames:
      type: object
      required: [Names, Missing, Coverage]
      properties:
        Names: {type: array, items: {$ref: '#/components/schemas/QueriedName'}}
        Missing: {type: array, items: {$ref: '#/components/schemas/QueriedName'}, description: Names that do not exist.}
        Coverage: {$ref: '#/components/schemas/Coverage'}

    QueriedName:
      type: object
      required: [Name, Service, Questions, Failed, Failing, Last, Askers, Clients]
      properties:
        Name: {type: string}
        Service: {type: string}
        Questions: {type: integer, description: Its number of queries.}
        Failed: {type: integer}
        Failing: {type: boolean, description: Whether its last query failed.}
        Last: {type: string}
        Askers: {type: array, items: {$ref: '#/components/schemas/Client'}}
        Clients: {type: integer, description: The number of all clients.}
        Nearest: {type: string, description: The existing name that a client may have meant.}

    Client:
      type: object
      required: [Node, Address, Questions, Failed, Last, LastFailed]
      properties:
        Node: {type: string, description: Its agent got the queries.}
        Address: {type: string}
        Questions: {type: integer}
        Failed: {type: integer}
        Last: {type: string}
        LastFailed: {type: string}

    NameClients:
      type: object
      required: [Names, Questions, Failed, Minutes, FailedMinutes, Askers, Clients, Coverage]
      properties:
        Names: {type: array, items: {type: string}}
        Questions: {type: integer}
        Failed: {type: integer}
        Minutes: {type: array, items: {type: integer}, description: 'Queries in each minute, the oldest first.'}
        FailedMinutes: {type: array, items: {type: integer}}
        Askers: {type: array, items: {$ref: '#/components/schemas/Client'}}
        Clients: {type: integer}
        Coverage: {$ref: '#/components/schemas/Coverage'}

    NameHistory:
      type: object
      required: [Name, Service, Since, Changes, Names, Questions, Failed, Minutes, FailedMinutes, Askers,
        Clients, Coverage]
      properties:
        Name: {type: string}
        Service: {type: string}
        Since: {type: string, description: Empty if the server records no changes.}
        Changes: {type: array, items: {$ref: '#/components/schemas/Change'}, description: The newest first.}
        ChangesError: {type: string, description: Why the changes could not be fetched from a server.}
        Names: {type: array, items: {type: string}}
        Questions: {type: integer}
        Failed: {type: integer}
        Minutes: {type: array, items: {type: integer}, description: 'Queries in each minute, the oldest first.'}
        FailedMinutes: {type: array, items: {type: integer}}
        Askers: {type: array, items: {$ref: '#/components/schemas/Client'}}
        Clients: {type: integer}
        Coverage: {$ref: '#/components/schemas/Coverage'}

    Coverage:
      type: object
      description: The nodes whose queries are counted.
      required: [Cluster, Error, Nodes, Partial, Silent]
      properties:
        Cluster: {type: boolean, description: '`false` for this agent alone.'}
        Error: {type: string, description: Why the servers did not answer.}
        Nodes: {type: integer}
        Partial: {type: integer, description: Nodes that left out rare names.}
        Silent: {type: array, items: {type: string}, description: Living nodes without a current report.}

    KeyValue:
      type: object
      required: [Key, Value, Flags, LockIndex, CreateIndex, ModifyIndex]
      properties:
        Key: {type: string}
        Value: {type: [string, 'null'], description: In base64; `null` if it is empty.}
        Flags: {type: integer}
        Session: {type: string, description: The session that has locked it.}
        LockIndex: {type: integer}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    KeyList:
      anyOf:
        - {type: array, items: {$ref: '#/components/schemas/KeyValue'}}
        - {type: array, items: {type: string}}

    SessionRequest:
      type: object
      properties:
        Name: {type: string}
        Node: {type: string}
        TTL: {type: string}
        LockDelay: {type: string}
        Behavior: {type: string, enum: [release, delete]}
        NodeChecks: {type: array, items: {type: string}}
        ServiceChecks: {type: array, items: {type: object, additionalProperties: true}}

    Session:
      type: object
      required: [ID, Name, Node, TTL, LockDelay, Behavior, NodeChecks, ServiceChecks, CreateIndex, ModifyIndex]
      properties:
        ID: {type: string}
        Name: {type: string}
        Node: {type: string}
        TTL: {type: string}
        LockDelay: {type: integer, description: In nanoseconds.}
        Behavior: {type: string, enum: [release, delete]}
        NodeChecks: {type: array, items: {type: string}}
        ServiceChecks: {type: [array, 'null'], items: {type: object, additionalProperties: true}}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    CreatedObject:
      type: object
      required: [ID]
      properties:
        ID: {type: string}

    Event:
      type: object
      required: [ID, Name, Payload, NodeFilter, ServiceFilter, TagFilter, Version, LTime]
      properties:
        ID: {type: string}
        Name: {type: string}
        Payload: {type: [string, 'null'], description: In base64.}
        NodeFilter: {type: string}
        ServiceFilter: {type: string}
        TagFilter: {type: string}
        Version: {type: integer}
        LTime: {type: integer}

    Version:
      type: object
      required: [HumanVersion, SHA, BuildDate, FIPS]
      properties:
        HumanVersion: {type: string}
        SHA: {type: string}
        BuildDate: {type: string}
        FIPS: {type: string}

    Member:
      type: object
      required: [Name, Addr, Port, Tags, Status, ProtocolMin, ProtocolMax, ProtocolCur, DelegateMin, DelegateMax,
        DelegateCur]
      properties:
        Name: {type: string}
        Addr: {type: string}
        Port: {type: integer}
        Tags: {type: object, additionalProperties: {type: string}}
        Status: {type: integer, description: '1 alive, 2 leaving, 3 left, 4 failed.'}
        ProtocolMin: {type: integer}
        ProtocolMax: {type: integer}
        ProtocolCur: {type: integer}
        DelegateMin: {type: integer}
        DelegateMax: {type: integer}
        DelegateCur: {type: integer}

    RaftConfiguration:
      type: object
      required: [Servers, Index]
      properties:
        Servers: {type: array, items: {$ref: '#/components/schemas/RaftServer'}}
        Index: {type: integer}

    RaftServer:
      type: object
      required: [ID, Node, Address, Leader, Voter, ProtocolVersion, LastIndex]
      properties:
        ID: {type: string}
        Node: {type: string}
        Address: {type: string}
        Leader: {type: boolean}
        Voter: {type: boolean}
        ProtocolVersion: {type: string}
        LastIndex: {type: integer}

    TokenRequest:
      type: object
      properties:
        Description: {type: string}
        Policies: {type: array, items: {$ref: '#/components/schemas/Link'}}
        Roles: {type: array, items: {$ref: '#/components/schemas/Link'}}
        ServiceIdentities: {type: array, items: {$ref: '#/components/schemas/ServiceIdentity'}}
        NodeIdentities: {type: array, items: {$ref: '#/components/schemas/NodeIdentity'}}
        TemplatedPolicies: {type: array, items: {$ref: '#/components/schemas/TemplatedPolicy'}}
        Local: {type: boolean}
        ExpirationTTL: {type: string}
        ExpirationTime: {type: string}
        AccessorID: {type: string}
        SecretID: {type: string}

    Token:
      type: object
      required: [AccessorID, SecretID, Description, Local, CreateTime, Hash, CreateIndex, ModifyIndex]
      properties:
        AccessorID: {type: string, description: Its public name.}
        ID: {type: string, description: 'Only from the bootstrap: the same as `SecretID`.'}
        SecretID: {type: string, description: What requests carry.}
        Description: {type: string}
        Policies: {type: array, items: {$ref: '#/components/schemas/Link'}}
        Roles: {type: array, items: {$ref: '#/components/schemas/Link'}}
        ServiceIdentities: {type: array, items: {$ref: '#/components/schemas/ServiceIdentity'}}
        NodeIdentities: {type: array, items: {$ref: '#/components/schemas/NodeIdentity'}}
        TemplatedPolicies: {type: array, items: {$ref: '#/components/schemas/TemplatedPolicy'}}
        Local: {type: boolean}
        AuthMethod: {type: string, description: Only after a login.}
        ExpandedPolicies: {type: array, items: {$ref: '#/components/schemas/Policy'}, description: 'Only with `?expanded`.'}
        ExpandedRoles: {type: array, items: {$ref: '#/components/schemas/Role'}, description: 'Only with `?expanded`.'}
        AgentACLDefaultPolicy: {type: string, description: 'Only with `?expanded`.'}
        AgentACLDownPolicy: {type: string, description: 'Only with `?expanded`.'}
        ResolvedByAgent: {type: string, description: 'Only with `?expanded`.'}
        ExpirationTime: {type: string}
        CreateTime: {type: string}
        Hash: {type: string}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    Link:
      type: object
      description: A policy or a role. In a request one of the two is enough.
      properties:
        ID: {type: string}
        Name: {type: string}

    CatalogVerb:
      type: string
      enum: [get, set, cas, delete, delete-cas]

    Secondary:
      type: object
      required: [Server, Zone, Serial, NewestSerial, Notified, Failed, Error]
      properties:
        Server: {type: string}
        Zone: {type: string}
        Serial: {type: [integer, 'null'], description: The serial that it answers with.}
        NewestSerial: {type: [integer, 'null']}
        Notified: {type: string, description: When it last accepted a NOTIFY.}
        Failed: {type: string, description: Time of the last error.}
        Error: {type: string}

    Forward:
      type: object
      required: [Listen, Target, Refused, LastRefusal, Reason, Instances, Clients]
      properties:
        Listen: {type: string}
        Target: {type: string}
        Refused: {type: integer}
        LastRefusal: {type: string}
        Reason: {type: string, description: Why there are no instances.}
        Instances: {type: array, items: {$ref: '#/components/schemas/ForwardedInstance'}}
        Clients: {type: array, items: {$ref: '#/components/schemas/ForwardClient'}}

    ForwardedInstance:
      type: object
      required: [Address, State, Open, Connections, Errors, BytesToInstance, BytesToClients]
      properties:
        Address: {type: string}
        State: {type: string, enum: [ready, draining, refusing, gone]}
        Open: {type: integer}
        Connections: {type: integer}
        Errors: {type: integer}
        BytesToInstance: {type: integer}
        BytesToClients: {type: integer}

    ForwardClient:
      type: object
      required: [Address, Open, Connections]
      properties:
        Address: {type: string, description: '`local` for all clients of a Unix socket.'}
        Open: {type: integer}
        Connections: {type: integer}

    TxnOperation:
      type: object
      description: Exactly one of the fields.
      properties:
        KV: {$ref: '#/components/schemas/KvOperation'}
        Node: {$ref: '#/components/schemas/NodeOperation'}
        Service: {$ref: '#/components/schemas/ServiceOperation'}
        Check: {$ref: '#/components/schemas/CheckOperation'}

    KvOperation:
      type: object
      required: [Verb, Key]
      properties:
        Verb:
          type: string
          enum: [set, cas, lock, unlock, get, get-or-empty, get-tree,
            check-index, check-session, check-not-exists, delete, delete-tree, delete-cas]
        Key: {type: string}
        Value: {type: [string, 'null'], description: In base64.}
        Flags: {type: integer}
        Index: {type: integer}
        Session: {type: string}

    NodeOperation:
      type: object
      required: [Verb, Node]
      properties:
        Verb: {$ref: '#/components/schemas/CatalogVerb'}
        Node: {$ref: '#/components/schemas/NodeInput'}

    ServiceOperation:
      type: object
      required: [Verb, Node, Service]
      properties:
        Verb: {$ref: '#/components/schemas/CatalogVerb'}
        Node: {type: string}
        Service: {$ref: '#/components/schemas/ServiceInput'}

    CheckOperation:
      type: object
      required: [Verb, Check]
      properties:
        Verb: {$ref: '#/components/schemas/CatalogVerb'}
        Check: {$ref: '#/components/schemas/CheckInput'}

    NodeInput:
      type: object
      properties:
        ID: {type: string}
        Node: {type: string}
        Address: {type: string}
        Datacenter: {type: string}
        TaggedAddresses: {type: [object, 'null'], additionalProperties: {type: string}}
        Meta: {type: [object, 'null'], additionalProperties: {type: string}}
        ModifyIndex: {type: integer, description: For `cas`.}

    ServiceInput:
      type: object
      properties:
        ID: {type: string}
        Service: {type: string, description: Its name.}
        Address: {type: string}
        Port: {type: integer}
        Tags: {type: [array, 'null'], items: {type: string}}
        Meta: {type: [object, 'null'], additionalProperties: {type: string}}
        TaggedAddresses: {type: object, additionalProperties: {$ref: '#/components/schemas/TaggedAddress'}}
        Weights: {$ref: '#/components/schemas/Weights'}
        EnableTagOverride: {type: boolean}
        Ports: {type: array, items: {$ref: '#/components/schemas/NamedPort'}}
        Priority: {type: integer}
        Draining: {type: boolean}
        Locality: {$ref: '#/components/schemas/Locality'}
        SocketPath: {type: string}
        PrivateMeta: {type: array, items: {type: string}, description: Keys that TXT records omit.}
        ModifyIndex: {type: integer, description: For `cas`.}

    CheckInput:
      type: object
      description: A check in the catalog. No agent runs it.
      properties:
        Node: {type: string}
        CheckID: {type: string}
        Name: {type: string}
        Status: {type: string}
        Notes: {type: string}
        Output: {type: string}
        ServiceID: {type: string}
        Definition: {type: object, additionalProperties: true}
        ModifyIndex: {type: integer, description: For `cas`.}

    TxnResponse:
      type: object
      required: [Results, Errors]
      properties:
        Results: {type: [array, 'null'], items: {$ref: '#/components/schemas/TxnResult'}}
        Errors: {type: [array, 'null'], items: {$ref: '#/components/schemas/TxnError'}}
        Index: {type: integer}
        LastContact: {type: integer}
        KnownLeader: {type: boolean}
        ConsistencyLevel: {type: string}

    TxnResult:
      type: object
      properties:
        KV: {$ref: '#/components/schemas/KeyValue'}
        Node: {$ref: '#/components/schemas/Node'}
        Service: {$ref: '#/components/schemas/Service'}
        Check: {$ref: '#/components/schemas/Check'}

    TxnError:
      type: object
      required: [OpIndex, What]
      properties:
        OpIndex: {type: integer}
        What: {type: string}

    PreparedQuery:
      type: object
      required: [Service]
      properties:
        ID: {type: string}
        Name: {type: string}
        Session: {type: string, description: The query is deleted with it.}
        Token: {type: string}
        Template: {$ref: '#/components/schemas/QueryTemplate'}
        Service: {$ref: '#/components/schemas/ServiceQuery'}
        DNS: {$ref: '#/components/schemas/QueryDns'}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    QueryTemplate:
      type: object
      properties:
        Type: {type: string, description: '`name_prefix_match` for a template.'}
        Regexp: {type: string}
        RemoveEmptyTags: {type: boolean}

    ServiceQuery:
      type: object
      required: [Service]
      properties:
        Service: {type: string}
        Tags: {type: [array, 'null'], items: {type: string}}
        NodeMeta: {type: [object, 'null'], additionalProperties: {type: string}}
        ServiceMeta: {type: [object, 'null'], additionalProperties: {type: string}}
        OnlyPassing: {type: boolean}
        IgnoreCheckIDs: {type: [array, 'null'], items: {type: string}}
        Near: {type: string}
        Limit: {type: integer}
        Connect: {type: boolean}
        Failover: {$ref: '#/components/schemas/QueryFailover'}

    QueryFailover:
      type: object
      properties:
        NearestN: {type: integer}
        Datacenters: {type: [array, 'null'], items: {type: string}}
        Targets:
          type: array
          items: {$ref: '#/components/schemas/FailoverTarget'}
          description: They are tried after `Datacenters`.

    FailoverTarget:
      type: object
      required: [Datacenter]
      properties:
        Datacenter: {type: string}

    QueryDns:
      type: object
      properties:
        TTL: {type: string}

    QueryResult:
      type: object
      required: [Service, Nodes, DNS, Datacenter, Failovers, Index, LastContact, KnownLeader, ConsistencyLevel]
      properties:
        Service: {type: string}
        Nodes: {type: array, items: {$ref: '#/components/schemas/ServiceInstance'}}
        DNS: {$ref: '#/components/schemas/QueryDns'}
        Datacenter: {type: string}
        Failovers: {type: integer}
        Index: {type: integer}
        LastContact: {type: integer}
        KnownLeader: {type: boolean}
        ConsistencyLevel: {type: string}

    QueryExplanation:
      type: object
      required: [Query, Index, LastContact, KnownLeader, ConsistencyLevel]
      properties:
        Query: {$ref: '#/components/schemas/PreparedQuery'}
        Index: {type: integer}
        LastContact: {type: integer}
        KnownLeader: {type: boolean}
        ConsistencyLevel: {type: string}

    Agent:
      type: object
      required: [Config, DebugConfig, Coord, Member, Stats, Meta]
      properties:
        Config: {$ref: '#/components/schemas/AgentConfig'}
        DebugConfig:
          type: object
          additionalProperties: true
          description: The settings. Its fields may change between versions.
        Coord: {anyOf: [{$ref: '#/components/schemas/Coordinate'}, {type: 'null'}]}
        Member: {$ref: '#/components/schemas/Member'}
        Stats: {type: object, additionalProperties: {type: object, additionalProperties: {type: string}}}
        Meta: {type: object, additionalProperties: {type: string}}

    AgentConfig:
      type: object
      required: [Datacenter, NodeName, NodeID, Revision, BuildDate, Server, Version]
      properties:
        Datacenter: {type: string}
        NodeName: {type: string}
        NodeID: {type: string}
        Revision: {type: string}
        BuildDate: {type: string}
        Server: {type: boolean}
        Version: {type: string}

    Host:
      type: object
      description: The fields within these objects depend on the operating system.
      required: [Memory, CPU, Host, Disk, CollectionTime, Errors]
      properties:
        Memory: {type: [object, 'null'], additionalProperties: {type: number}}
        CPU: {type: [array, 'null'], items: {type: object, additionalProperties: true}}
        Host: {type: [object, 'null'], additionalProperties: true}
        Disk: {type: [object, 'null'], additionalProperties: true}
        CollectionTime: {type: integer}
        Errors: {type: [array, 'null'], items: {type: string}}

    Metrics:
      type: object
      required: [Timestamp, Gauges, Points, Counters, Samples]
      properties:
        Timestamp: {type: string}
        Gauges: {type: array, items: {$ref: '#/components/schemas/Gauge'}}
        Points: {type: array, items: {type: object, additionalProperties: true}, description: Always empty.}
        Counters: {type: array, items: {$ref: '#/components/schemas/Sample'}}
        Samples: {type: array, items: {$ref: '#/components/schemas/Sample'}}

    Gauge:
      type: object
      required: [Name, Value, Labels]
      properties:
        Name: {type: string}
        Value: {type: [number, 'null']}
        Labels: {type: object, additionalProperties: {type: string}}

    Sample:
      type: object
      required: [Name, Count, Rate, Sum, Min, Max, Mean, Stddev, Labels]
      properties:
        Name: {type: string}
        Count: {type: integer}
        Rate: {type: number}
        Sum: {type: number}
        Min: {type: number}
        Max: {type: number}
        Mean: {type: number}
        Stddev: {type: number}
        Labels: {type: object, additionalProperties: {type: string}}

    ReloadResult:
      type: object
      required: [InForce, AfterRestart]
      properties:
        InForce: {type: array, items: {type: string}, description: Changed settings that apply.}
        AfterRestart: {type: array, items: {type: string}, description: Changed settings that need a restart.}
        AddedServices: {type: array, items: {type: string}}
        ChangedServices: {type: array, items: {type: string}}
        RemovedServices: {type: array, items: {type: string}}
        RefusedServices:
          type: object
          additionalProperties: {type: string}
          description: The added and changed instances that the servers refuse, each with the reason.
        Warnings: {type: array, items: {type: string}}

    AgentToken:
      type: object
      required: [Token]
      properties:
        Token: {type: string}

    NodeCoordinate:
      type: object
      required: [Node, Coord]
      properties:
        Node: {type: string}
        Segment: {type: string}
        Coord: {$ref: '#/components/schemas/Coordinate'}

    Coordinate:
      type: object
      required: [Vec, Error, Adjustment, Height]
      properties:
        Vec: {type: array, items: {type: number}}
        Error: {type: number}
        Adjustment: {type: number}
        Height: {type: number}

    DatacenterCoordinates:
      type: object
      required: [Datacenter, AreaID, Coordinates]
      properties:
        Datacenter: {type: string}
        AreaID: {type: string}
        Coordinates: {type: array, items: {$ref: '#/components/schemas/NodeCoordinate'}}

    AcceptedServer:
      type: object
      required: [Node, FormerNode, Address]
      properties:
        Node: {type: string}
        FormerNode: {type: string, description: The server that it replaces.}
        Address: {type: string}

    TransferResult:
      type: object
      required: [Success]
      properties:
        Success: {type: boolean}

    AutopilotConfiguration:
      type: object
      properties:
        CleanupDeadServers: {type: boolean}
        LastContactThreshold: {type: string}
        MaxTrailingLogs: {type: integer}
        MinQuorum: {type: integer}
        ServerStabilizationTime: {type: string}
        RedundancyZoneTag: {type: string}
        DisableUpgradeMigration: {type: boolean}
        UpgradeVersionTag: {type: string}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    AutopilotHealth:
      type: object
      required: [Healthy, FailureTolerance, Servers]
      properties:
        Healthy: {type: boolean}
        FailureTolerance: {type: integer}
        Servers: {type: array, items: {$ref: '#/components/schemas/ServerHealth'}}

    ServerHealth:
      type: object
      required: [ID, Name, Address, SerfStatus, Version, Leader, LastContact, LastTerm, LastIndex, Healthy, Voter,
        StableSince]
      properties:
        ID: {type: string}
        Name: {type: string}
        Address: {type: string}
        SerfStatus: {type: string}
        Version: {type: string}
        Leader: {type: boolean}
        LastContact: {type: string}
        LastTerm: {type: integer}
        LastIndex: {type: integer}
        Healthy: {type: boolean}
        Voter: {type: boolean}
        StableSince: {type: string}

    AutopilotState:
      type: object
      required: [Healthy, FailureTolerance, OptimisticFailureTolerance, Servers, Leader, Voters]
      properties:
        Healthy: {type: boolean}
        FailureTolerance: {type: integer}
        OptimisticFailureTolerance: {type: integer}
        Servers: {type: object, additionalProperties: {$ref: '#/components/schemas/AutopilotServer'}, description: By ID.}
        Leader: {type: string}
        Voters: {type: array, items: {type: string}}

    AutopilotServer:
      type: object
      required: [ID, Name, Address, NodeStatus, Version, LastContact, LastTerm, LastIndex, Healthy, StableSince,
        ReadReplica, Status, Meta, NodeType]
      properties:
        ID: {type: string}
        Name: {type: string}
        Address: {type: string}
        NodeStatus: {type: string}
        Version: {type: string}
        LastContact: {type: string}
        LastTerm: {type: integer}
        LastIndex: {type: integer}
        Healthy: {type: boolean}
        StableSince: {type: string}
        ReadReplica: {type: boolean}
        Status: {type: string, enum: [leader, voter, non-voter]}
        Meta: {type: object, additionalProperties: {type: string}}
        NodeType: {type: string}

    Usage:
      type: object
      required: [Usage]
      properties:
        Usage:
          type: object
          additionalProperties: {$ref: '#/components/schemas/DatacenterUsage'}
          description: By datacenter.

    DatacenterUsage:
      type: object
      required: [Nodes, Services, ServiceInstances, ConnectServiceInstances, BillableServiceInstances]
      properties:
        Nodes: {type: integer}
        Services: {type: integer}
        ServiceInstances: {type: integer}
        ConnectServiceInstances: {type: object, additionalProperties: {type: integer}}
        BillableServiceInstances: {type: integer}

    Keyring:
      type: object
      required: [WAN, Datacenter, Segment, Keys, PrimaryKeys, NumNodes]
      properties:
        WAN: {type: boolean}
        Datacenter: {type: string}
        Segment: {type: string}
        Messages: {type: object, additionalProperties: {type: string}, description: Errors by member.}
        Keys: {type: object, additionalProperties: {type: integer}, description: Number of members that have each key.}
        PrimaryKeys: {type: object, additionalProperties: {type: integer}}
        NumNodes: {type: integer}

    GossipKey:
      type: object
      required: [Key]
      properties:
        Key: {type: string, description: In base64.}

    AgentSecurity:
      type: object
      required: [Node, Server, Settings, ClockAheadMs, Differences]
      properties:
        Node: {type: string}
        Server: {type: boolean}
        Settings: {anyOf: [{$ref: '#/components/schemas/SecuritySettings'}, {type: 'null'}]}
        ClockAheadMs: {type: integer}
        Differences: {type: array, items: {$ref: '#/components/schemas/SecurityDifference'}}

    SecuritySettings:
      type: object
      required: [AccessControl, TLS, Authorities, Signer, CertificateEnds, GossipKey, GossipKeys, Clock]
      properties:
        AccessControl: {type: string}
        TLS: {type: array, items: {type: string}}
        Authorities: {type: string, description: Hash of the trusted CAs.}
        AuthorityKeys: {type: string, description: Hash of their names and keys.}
        Signer: {type: string}
        CertificateEnds: {type: [integer, 'null'], description: In seconds since 1970.}
        SignedUntil: {type: integer}
        Problem: {type: string}
        GossipKey: {type: string, description: Its hash.}
        GossipKeys: {type: integer}
        Clock: {type: integer, description: In milliseconds since 1970.}

    SecurityDifference:
      type: object
      required: [Subject, Problem, Advice]
      properties:
        Subject: {type: string}
        Problem: {type: string}
        Advice: {type: string}

    RotationRequest:
      type: object
      properties:
        Grace: {type: string, description: Time for which hosts that are down may return.}
        DryRun: {type: boolean}

    RotationStatus:
      type: object
      required: [Phase, GossipOnly, Started, Waiting, LastEnded, Away, Revoked]
      properties:
        Phase: {type: string, description: Empty if no rotation is running.}
        GossipOnly: {type: boolean}
        Started: {type: string}
        Waiting:
          type: object
          additionalProperties: {type: string}
          description: 'Agents that the phase waits for, with the reason.'
        LastEnded: {type: string}
        Away: {type: object, additionalProperties: {type: string}}
        Revoked: {type: array, items: {type: string}}

    RotationPlan:
      type: object
      required: [Returning, LockedOut, FormerServers, Tickets, OtherTokens]
      properties:
        Returning: {type: array, items: {type: string}, description: Hosts that are down and may return.}
        LockedOut: {type: array, items: {type: string}, description: Hosts that need a ticket afterwards.}
        FormerServers: {type: array, items: {type: string}}
        Tickets: {type: integer}
        OtherTokens: {type: object, additionalProperties: {type: string}}

    RevokedHost:
      type: object
      required: [HadToken, Tickets, GossipError]
      properties:
        HadToken: {type: boolean}
        Tickets: {type: array, items: {type: string}}
        GossipError: {type: string}

    LoginRequest:
      type: object
      required: [AuthMethod, BearerToken]
      properties:
        AuthMethod: {type: string}
        BearerToken: {type: string}
        Meta: {type: object, additionalProperties: {type: string}}

    CloneRequest:
      type: object
      properties:
        Description: {type: string}

    ServiceIdentity:
      type: object
      required: [ServiceName]
      properties:
        ServiceName: {type: string}
        Datacenters: {type: array, items: {type: string}}

    NodeIdentity:
      type: object
      required: [NodeName, Datacenter]
      properties:
        NodeName: {type: string}
        Datacenter: {type: string}

    TemplatedPolicy:
      type: object
      required: [TemplateName]
      properties:
        TemplateName: {type: string}
        TemplateVariables: {$ref: '#/components/schemas/TemplateVariables'}
        Datacenters: {type: array, items: {type: string}}

    TemplateVariables:
      type: object
      properties:
        Name: {type: string}

    PolicyRequest:
      type: object
      required: [Name]
      properties:
        ID: {type: string}
        Name: {type: string}
        Rules: {type: string, description: In HCL or JSON.}
        Description: {type: string}
        Datacenters: {type: array, items: {type: string}}

    Policy:
      type: object
      required: [ID, Name, Description, Hash, CreateIndex, ModifyIndex]
      properties:
        ID: {type: string}
        Name: {type: string}
        Description: {type: string}
        Rules: {type: string, description: Not in lists.}
        Datacenters: {type: [array, 'null'], items: {type: string}}
        Hash: {type: string}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    RoleRequest:
      type: object
      required: [Name]
      properties:
        ID: {type: string}
        Name: {type: string}
        Description: {type: string}
        Policies: {type: array, items: {$ref: '#/components/schemas/Link'}}
        ServiceIdentities: {type: array, items: {$ref: '#/components/schemas/ServiceIdentity'}}
        NodeIdentities: {type: array, items: {$ref: '#/components/schemas/NodeIdentity'}}
        TemplatedPolicies: {type: array, items: {$ref: '#/components/schemas/TemplatedPolicy'}}

    Role:
      type: object
      required: [ID, Name, Description, Hash, CreateIndex, ModifyIndex]
      properties:
        ID: {type: string}
        Name: {type: string}
        Description: {type: string}
        Policies: {type: array, items: {$ref: '#/components/schemas/Link'}}
        ServiceIdentities: {type: array, items: {$ref: '#/components/schemas/ServiceIdentity'}}
        NodeIdentities: {type: array, items: {$ref: '#/components/schemas/NodeIdentity'}}
        TemplatedPolicies: {type: array, items: {$ref: '#/components/schemas/TemplatedPolicy'}}
        Hash: {type: string}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    AuthMethod:
      type: object
      required: [Name, Type]
      properties:
        Name: {type: string}
        Type: {type: string, description: '`jwt`.'}
        DisplayName: {type: string}
        Description: {type: string}
        MaxTokenTTL: {type: string}
        TokenLocality: {type: string}
        Config: {type: object, additionalProperties: true, description: Not in lists. access-control.md has its fields.}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    BindingRule:
      type: object
      required: [AuthMethod, BindType, BindName]
      properties:
        ID: {type: string}
        Description: {type: string}
        AuthMethod: {type: string}
        Selector: {type: string}
        BindType: {type: string}
        BindName: {type: string}
        BindVars: {$ref: '#/components/schemas/TemplateVariables'}
        CreateIndex: {type: integer}
        ModifyIndex: {type: integer}

    PolicyPreview:
      type: object
      required: [Name, Description, Rules]
      properties:
        Name: {type: string}
        Description: {type: string}
        Rules: {type: string}

    PolicyTemplate:
      type: object
      required: [TemplateName, Description, Schema, Template]
      properties:
        TemplateName: {type: string}
        Description: {type: string}
        Schema: {type: string, description: A JSON schema of its variables.}
        Template: {type: string}

    PermissionExplanation:
      type: object
      required: [Allowed, Permission, Name, Token, Rule, Sources, Words]
      properties:
        Allowed: {type: boolean}
        Permission: {type: string}
        Name: {type: string}
        Token: {$ref: '#/components/schemas/TokenSummary'}
        Rule: {type: string}
        Sources: {type: array, items: {type: string}}
        Words: {type: string}

    TokenSummary:
      type: object
      required: [AccessorID, Description]
      properties:
        AccessorID: {type: string}
        Description: {type: string}

    Refusal:
      type: object
      required: [AccessorID, Description, Permission, Name, Times, Last, Way]
      properties:
        AccessorID: {type: string}
        Description: {type: string}
        Permission: {type: string}
        Name: {type: string}
        Times: {type: integer}
        Last: {type: string}
        Way: {type: string}

    TicketRequest:
      type: object
      properties:
        Node: {type: string}
        Services: {type: array, items: {type: string}}
        ExpirationTTL: {type: string}
        Reusable: {type: boolean}

    Ticket:
      type: object
      required: [Ticket, AccessorID, ExpirationTime]
      properties:
        Ticket: {type: string, description: The string that the host joins with.}
        AccessorID: {type: string}
        ExpirationTime: {type: string}

    TicketEntry:
      type: object
      required: [AccessorID, Kind, Node, Services, ExpirationTime]
      properties:
        AccessorID: {type: string}
        Kind: {type: string, enum: [once, reusable, return]}
        Node: {type: string, description: Empty for any new host.}
        Services: {type: array, items: {type: string}}
        ExpirationTime: {type: string}

    Replication:
      type: object
      required: [Enabled, Running, SourceDatacenter, ReplicationType, ReplicatedIndex, ReplicatedRoleIndex,
        ReplicatedTokenIndex, LastSuccess, LastError, LastErrorMessage]
      properties:
        Enabled: {type: boolean}
        Running: {type: boolean}
        SourceDatacenter: {type: string}
        ReplicationType: {type: string}
        ReplicatedIndex: {type: integer}
        ReplicatedRoleIndex: {type: integer}
        ReplicatedTokenIndex: {type: integer}
        LastSuccess: {type: string}
        LastError: {type: string}
        LastErrorMessage: {type: string}

    AnsweredQuery:
      type: object
      description: A query with its answer, or only `Dropped`.
      properties:
        Time: {type: string}
        Client: {type: string}
        Transport: {type: string, enum: [udp, tcp, tls, https, quic]}
        Name: {type: string}
        Type: {type: string}
        Code: {type: string}
        Answers: {type: array, items: {type: string}}
        Reason: {type: string, description: The text of the Extended DNS Error.}
        Truncated: {type: boolean}
        Hidden: {type: boolean, description: The token may not read `Answers` and `Reason`.}
        Dropped: {type: integer, description: Queries that were skipped because the client reads too slowly.}
