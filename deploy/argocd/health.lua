-- Argo CD's health check for every kind of etcd-operator.cozystack.io. See docs/fleets.md.
local status = obj.status or {}
local conditions = {}
for _, condition in ipairs(status.conditions or {}) do
  conditions[condition.type] = condition
end

local function is(kind, value)
  return conditions[kind] ~= nil and conditions[kind].status == value
end

local function health(verdict, condition)
  return { status = verdict, message = condition.reason .. ": " .. (condition.message or "") }
end

local outdated = status.observedGeneration ~= nil and status.observedGeneration ~= obj.metadata.generation
if outdated or conditions.Ready == nil then
  return { status = "Progressing", message = "the operator has not seen this generation yet" }
end
if is("Stalled", "True") then
  return health("Degraded", conditions.Stalled)
end
if is("Ready", "True") then
  return health("Healthy", conditions.Ready)
end
-- A cluster that had reached its spec and has lost a member since.
local settled = { Reconciled = true, OutsideMaintenanceWindow = true }
if is("Degraded", "True") and is("Progressing", "False") and settled[conditions.Progressing.reason] then
  return health("Degraded", conditions.Degraded)
end
if is("Reconciling", "False") then
  return health("Suspended", conditions.Ready)
end
return health("Progressing", conditions.Ready)
